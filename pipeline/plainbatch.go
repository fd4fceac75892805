package pipeline

import (
	"context"
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
)

// plain is a batch that runs no handler.
type plain[Tx any] struct{ driver.Batch[Tx] }

func (plain[Tx]) Start(context.Context, int) (*Run[Tx], error) { return nil, errNoTx }

func (s *leasingStore[Tx]) plain(ctx context.Context, claims []driver.Claim, o driver.BeginOptions) (driver.Batch[*Run[Tx]], error) {
	b, err := s.Store.Begin(ctx, claims, o)
	if err != nil {
		return nil, err
	}
	if len(claims) > 0 && b.Entries()[0].Claimed() {
		b.Abort()
		return nil, fmt.Errorf("%w: its row was deleted concurrently", inbox.ErrInFlight)
	}
	return plain[Tx]{b}, nil
}

// withoutLease begins the transaction for a message to which Acquire has given the entry, but no lease.
func (s *leasingStore[Tx]) withoutLease(ctx context.Context, c driver.Claim, entry inbox.Entry, o driver.BeginOptions) (driver.Batch[*Run[Tx]], error) {
	b, err := s.plain(ctx, []driver.Claim{c}, o)
	if _, unfinished := errors.AsType[*driver.LeasedError](err); !unfinished {
		return b, err
	}
	if b, err = s.plain(ctx, nil, o); err != nil {
		return nil, err
	}
	return &unclaimed[Tx]{Batch: b, claim: c, entry: entry}, nil
}

// unclaimed is a plain batch for a message whose key belongs to the unfinished run of another message. Store.Begin
// refuses such a key until that run has finished, which a dead letter may never do.
type unclaimed[Tx any] struct {
	driver.Batch[*Run[Tx]]
	claim  driver.Claim
	entry  inbox.Entry
	parked bool
}

// Entries implements driver.Batch.
func (b *unclaimed[Tx]) Entries() []inbox.Entry { return []inbox.Entry{b.entry} }

// Park implements driver.Batch.
func (b *unclaimed[Tx]) Park(ctx context.Context, _ int, p driver.Parked) error {
	b.parked = true
	return b.Batch.Park(ctx, -1, p)
}

// Commit implements driver.Batch. Without a claim it cannot delete the parked row of a skipped conflict, so it discards it.
func (b *unclaimed[Tx]) Commit(ctx context.Context) error {
	c := &b.claim
	if skipped := b.entry.Outcome == inbox.Conflict && !b.parked; skipped && c.Parked.ID != 0 {
		row := driver.Parked{Key: c.Key, Message: &broker.Message{}, State: driver.ParkedDiscarded, Reason: inbox.ReasonConflict, Lease: c.Parked, Worker: c.Worker}
		if err := b.Park(ctx, -1, row); err != nil && !errors.Is(err, inbox.ErrNotFound) {
			b.Abort()
			return fmt.Errorf("%w: %w", inbox.ErrNotCommitted, err)
		}
	}
	return b.Batch.Commit(ctx)
}
