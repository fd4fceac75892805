package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/eventlist"
	"github.com/ackafter/ackafter/internal/loop/txn"
	"github.com/ackafter/ackafter/internal/retry"
)

// tokensSuffix follows a consumer's name in the name under which its webhook tokens are stored. They are keys that expire as those
// of Store.Claim do, and no event has them. This is a stored format.
const tokensSuffix = ".tokens"

// UseToken implements eventlist.Consumer.
func (w *webhookReceiver[Tx]) UseToken(ctx context.Context, token eventlist.Token) (fits bool, err error) {
	c := w.consumer
	if err := c.prepare(ctx, c.callUses()); err != nil {
		return false, err
	}
	claim := driver.Claim{
		Key: Key{Consumer: c.name + tokensSuffix, MessageKey: token.Name}, Fingerprint: token.Content,
		Worker: c.cfg.Worker, Retention: cmp.Or(token.Lifetime, c.cfg.Retention),
	}
	for {
		err = w.pastHandlers(ctx, func(ctx context.Context) (err error) {
			fits, err = c.claimToken(ctx, claim)
			return err
		})
		if err == nil {
			return fits, nil
		}
		if mayPass := errors.Is(err, ErrInFlight) || errors.Is(err, ErrPoolFull); !mayPass || !retry.Sleep(ctx, storeRetryDelay) {
			return false, fmt.Errorf("inbox: consumer %q: store the signature's token: %w", c.name, err)
		}
	}
}

// claimToken stores a claim, and returns false if its key has another fingerprint.
func (c *Consumer[Tx]) claimToken(ctx context.Context, claim driver.Claim) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.LockTimeout+beginMargin)
	defer cancel()
	var claims txn.Claims
	claims.Add(nil, claim)
	db, err := txn.Begin(ctx, c.store, claims, driver.BeginOptions{LockTimeout: c.cfg.LockTimeout, IgnoreParked: true})
	if err != nil {
		return false, err
	}
	defer db.Abort()
	if outcome := db.Entries()[0].Outcome; outcome != FirstAttempt {
		return outcome == Replay, nil
	}
	if _, err := db.Start(ctx, 0); err != nil {
		return false, err
	}
	if err := db.KeepKey(ctx, 0, nil); err != nil {
		return false, err
	}
	return true, db.Commit(ctx)
}
