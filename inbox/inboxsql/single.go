package inboxsql

import (
	"context"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
)

// A transaction with one message may have no savepoint, see dialect.SingleTx. A failed run then rolls back
// its claim too, and Park claims the key again.

// isSingle reports whether claims get such a transaction.
func (b *batch) isSingle(cs []dialect.Claim) bool {
	return b.session.single != nil && len(cs) == 1 && sqlstore.MayUndoClaim(&cs[0].Claim) && !cs[0].ForLease
}

// checkSingle completes the entry of a new key with one query, and reports whether that
// was enough.
func (b *batch) checkSingle(ctx context.Context, deadline time.Time) (ok bool, err error) {
	if !b.noSavepoint || !b.entries[0].Claimed() || len(b.replaced) > 0 {
		return false, nil
	}
	b.entries[0].Behind, ok, err = b.session.single.CheckSingle(ctx, &b.claims[0], b.options)
	if ok || err != nil {
		return ok, err
	}
	return false, b.session.tx.LimitWaits(ctx, b.until(deadline))
}

// undoSingle rolls back a run together with its claim.
func (b *batch) undoSingle(ctx context.Context) error {
	if err := b.session.Exec(ctx, "rollback"); err != nil {
		return err
	}
	b.undone = true
	b.session.Open = false
	return nil
}

// reclaim begins again after undoSingle. If another transaction has handled the key
// meanwhile, the error wraps inbox.ErrInFlight.
func (b *batch) reclaim(ctx context.Context) error {
	if !b.undone {
		return nil
	}
	ctx, cancel := b.store.withTimeout(ctx, b.options.LockTimeout)
	defer cancel()
	b.undone = false
	b.replaced = nil
	err := b.open(ctx, time.Now().Add(b.options.LockTimeout))
	switch {
	case b.store.dialect.LockTimedOut(err):
		return b.fail(fmt.Errorf("claim again: %w: %w", driver.ErrInFlight, err))
	case err != nil:
		return b.fail(fmt.Errorf("claim again: %w", b.store.timedOut(ctx, err)))
	case !b.entries[0].Claimed():
		return b.fail(fmt.Errorf("claim again: %w: the outcome is now %q", driver.ErrInFlight, b.entries[0].Outcome))
	}
	return nil
}
