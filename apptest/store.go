package apptest

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/applink"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
)

// appStore wraps the test's store for the App. It carries the link through which the App finds its Harness, and signals
// the outbox's progress to that Harness. It also keeps the App from purging keys and ending delays by the real clock,
// because Advance does that.
type appStore[Tx any] struct {
	inbox.Store[Tx]
	applink.Handle

	link *link
}

func linkedStore[Tx any](store inbox.Store[Tx], l *link) inbox.Store[Tx] {
	return &appStore[Tx]{Store: store, Handle: applink.NewHandle(l), link: l}
}

// Purge deletes nothing, because Advance deletes the expired keys.
func (*appStore[Tx]) Purge(context.Context, driver.PurgeRequest) (driver.PurgeStep, error) {
	return driver.PurgeStep{Wait: -1}, nil
}

// CatchUp records nothing. In production, the purge keeps a consumer's keys until the consumer has caught up with its
// broker. In a test, keys expire by time alone.
func (*appStore[Tx]) CatchUp(context.Context, string, time.Time) (time.Time, error) {
	return time.Time{}, nil
}

// AddScheduled gives a delayed row a due time far in the future, so that only Advance can make it due; see frozen.go.
func (s *appStore[Tx]) AddScheduled(ctx context.Context, tx Tx, row driver.OutboxRecord) error {
	if !row.DueAt.IsZero() {
		row.DueIn, row.DueAt = max(s.link.until(row.DueAt), 0), time.Time{}
	}
	if row.DueIn > 0 {
		row.DueAt = frozenEpoch.Add(row.DueIn)
	}
	return s.Store.AddScheduled(ctx, tx, row)
}

func (s *appStore[Tx]) MoveScheduled(ctx context.Context, destination string, limit int) ([]driver.OutboxRecord, error) {
	defer s.link.Changed()
	return s.Store.MoveScheduled(ctx, destination, limit)
}

func (s *appStore[Tx]) SettleOutbox(ctx context.Context, lease driver.OutboxLease, result driver.OutboxResult) error {
	defer s.link.Changed()
	return s.Store.SettleOutbox(ctx, lease, result)
}

// ScanOutbox returns no rows for a paused destination, even if the relay has not read the pause yet.
func (s *appStore[Tx]) ScanOutbox(ctx context.Context, destination string, limit int, pacer *retry.PollPacer) ([]driver.OutboxEntry, error) {
	if s.link.isPaused(destination) {
		return nil, nil
	}
	return s.Store.ScanOutbox(ctx, destination, limit, pacer)
}

// ScanLanes also returns no rows for a paused destination.
func (s *appStore[Tx]) ScanLanes(ctx context.Context, destination string, lanes []int64, limit int) ([]driver.OutboxEntry, error) {
	if s.link.isPaused(destination) {
		return nil, nil
	}
	return s.Store.ScanLanes(ctx, destination, lanes, limit)
}
