package inboxpgx_test

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/keyfunc"
)

// The window is the database's: a process whose clock is an hour off keeps keys as long
// as others, finds the same replays, and purges the same rows.
func TestProcessClockIsOff(t *testing.T) {
	t.Parallel()
	for _, off := range []time.Duration{-time.Hour, time.Hour} {
		t.Run(off.String(), func(t *testing.T) {
			t.Parallel()
			db := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres))
			now := time.Now()
			synctest.Test(t, func(t *testing.T) {
				<-time.After(time.Until(now.Add(off))) // The bubble has a clock of its own.
				clockCase(t, db)
			})
		})
	}
}

func clockCase(t *testing.T, db pgtest.DB) {
	t.Helper()
	pool := db.Pool(t, nil)
	store, err := inboxpgx.New(pool)
	if err != nil {
		t.Fatal(err)
	}
	c, err := inbox.New(store, "billing", keyfunc.JSON("id"), func(context.Context, pgx.Tx, *inbox.Message) error { return nil },
		&inbox.Config{Retention: time.Hour, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	want := func(id string, position int64, want inbox.Outcome) {
		t.Helper()
		m := &broker.Message{Source: "kafka:orders/0", Position: broker.At(position), Time: time.Now().AddDate(0, 0, -1), Body: fmt.Appendf(nil, `{"id":%q}`, id)}
		if r, err := c.Process(t.Context(), m); err != nil || r.Outcome != want {
			t.Errorf("%s at %d: %v, %v; want %v", id, position, r.Outcome, err, want)
		}
	}
	for i, id := range []string{"stays", "goes"} {
		want(id, int64(i), inbox.FirstAttempt)
		want(id, int64(i), inbox.Replay)
	}
	var left time.Duration
	if err := pool.QueryRow(t.Context(), "select min(expires_at) - clock_timestamp() from inbox").Scan(&left); err != nil || left < 30*time.Minute || left > time.Hour {
		t.Errorf("keys are kept for %v more (%v), want an hour", left, err)
	}
	if _, err := pool.Exec(t.Context(), "update inbox set expires_at = clock_timestamp() where message_key = 'goes'"); err != nil {
		t.Fatal(err)
	}
	deleted := 0
	for step := (driver.PurgeStep{Left: true}); step.Left; {
		if step, err = store.Purge(t.Context(), driver.PurgeRequest{Limit: 10}); err != nil {
			t.Fatal(err)
		}
		deleted += step.Deleted
	}
	if deleted != 1 {
		t.Errorf("%d rows were purged, want the one that has expired", deleted)
	}
	want("stays", 0, inbox.Replay)
	<-time.After(time.Second) // An event of its own is a later one.
	want("goes", 2, inbox.FirstAttempt)
}
