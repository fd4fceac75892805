package windowcases

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/keyfunc"
)

// RetryConflict retries conflicts that are behind the horizon. One that arrived late may be a duplicate whose expired
// key another event has reused, so it needs a second retry. One that arrived on time runs.
func (c *Cases[Tx]) RetryConflict(t *testing.T) {
	consumer := c.consumerWithoutPurge(t, keyfunc.JSON("id"), inbox.Config{})
	now := time.Now()
	old := payment(1, start)

	run(t, consumer, nil, old)
	c.expireKeys(t)
	run(t, consumer, nil, payment(3, now), old)
	c.expireKeys(t)
	c.retryDeadLetter(t, consumer, inbox.ReasonConflict)
	c.wantCount(t, "A", 2)
	c.retryDeadLetter(t, consumer, inbox.ReasonOutsideWindow)
	c.wantCount(t, "A", 3)

	run(t, consumer, nil, payment(2, now.Add(-time.Minute)))
	c.expireKeys(t)
	c.retryDeadLetter(t, consumer, inbox.ReasonConflict)
	c.wantCount(t, "A", 4)
}

// RetryConflictDuringKeyChange retries late conflicts that each release has parked. If the horizon stopped that of
// the old release, the next retry would conflict again, and the message could never run.
func (c *Cases[Tx]) RetryConflictDuringKeyChange(t *testing.T) {
	before := c.consumerWithoutPurge(t, keyfunc.JSON("id"), inbox.Config{})
	run(t, before, nil, payment(2, start))
	c.expireKeys(t)
	reuse := payment(3, time.Now())
	reuse.Source = "refunds" // Its claim raises the horizon of the first source.
	run(t, before, nil, reuse)
	run(t, before, nil, payment(0, start))

	after := c.consumerWithoutPurge(t, keyfunc.JSON("payment"), inbox.Config{PreviousKey: keyfunc.JSON("id")})
	c.retryDeadLetter(t, after, inbox.ReasonConflict)
	c.wantCount(t, "P0", 1)

	run(t, after, nil, payment(1, start))
	c.retryDeadLetter(t, after, inbox.ReasonConflict)
	c.retryDeadLetter(t, after, inbox.ReasonOutsideWindow)
	c.wantCount(t, "P1", 1)
}

// payment returns one of several events that share the id "A".
func payment(position int64, at time.Time) *broker.Message {
	return &broker.Message{Source: "orders", Position: broker.At(position), Time: at, Body: fmt.Appendf(nil, `{"id":"A","payment":"P%d"}`, position)}
}

// retryDeadLetter retries the only dead letter, which must have this reason, and waits for the result.
func (c *Cases[Tx]) retryDeadLetter(t *testing.T, consumer *inbox.Consumer[Tx], reason inbox.Reason) {
	t.Helper()
	rows, err := c.Store.ListParked(t.Context(), driver.ParkedFilter{})
	if err != nil || len(rows) != 1 || rows[0].Reason != reason {
		t.Fatalf("parked rows: %+v (%v), want one with the reason %q", rows, err, reason)
	}
	if n, err := c.Store.RetryParked(t.Context(), []int64{rows[0].ID}); n != 1 || err != nil {
		t.Fatalf("RetryParked: %d, %v", n, err)
	}
	run(t, consumer, func() bool {
		due, err := c.Store.ListParked(t.Context(), driver.ParkedFilter{State: driver.ParkedRetry})
		return err == nil && len(due) == 0
	})
}

// consumerWithoutPurge returns a consumer whose handler writes the message's key.
func (c *Cases[Tx]) consumerWithoutPurge(t *testing.T, key keyfunc.Func, cfg inbox.Config) *inbox.Consumer[Tx] {
	t.Helper()
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.Purge.Every = -1
	cfg.Parking.Poll = 20 * time.Millisecond
	consumer, err := inbox.New(c.Store, "billing", key, func(ctx context.Context, tx Tx, m *inbox.Message) error {
		return c.Write(ctx, tx, m.MessageKey)
	}, &cfg)
	if err != nil {
		t.Fatal(err)
	}
	return consumer
}
