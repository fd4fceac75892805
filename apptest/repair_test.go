package apptest_test

import (
	"context"
	"database/sql"
	"net/http"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/apptest"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/outbox"
)

func TestRepairRunsTheTakeBackAndResendsWhatItIsTold(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, _ *sql.DB, store *inboxsql.Store) {
		var ran journal
		h := start(t, store, func(a *app, _ *http.ServeMux) {
			events := a.Destination("events", nil)
			consume(a, inbox.Config{}, inbox.TakeBack("fix", func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
				ran.add("-" + m.MessageKey)
				return nil
			}, func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
				ran.add(m.MessageKey)
				return events.Add(ctx, tx, outbox.Message{Body: []byte(m.MessageKey)})
			}))
		})
		for _, id := range []string{"b", "a", "c"} {
			h.Deliver("orders", Order{id})
		}
		h.Advance(time.Hour)
		ran.take()
		h.Repair("orders", apptest.Repair{TakeBack: "fix", Keys: []string{"a", "b"}})
		equal(t, ran.take(), "-b", "b", "-a", "a")
		h.Repair("orders", apptest.Repair{TakeBack: "fix", Keys: []string{"c"}, Resend: []string{"events"}})
		equal(t, ran.take(), "-c", "c")
		equal(t, bodies(h.Published("events")), "b", "a", "c", "c")
	})
}

func TestRepairOfASlot(t *testing.T) {
	t.Parallel()
	_, store := apptest.SQLite(t)
	var ran journal
	note := func(verb string) func(context.Context, *sql.Tx, time.Time) error {
		return func(_ context.Context, _ *sql.Tx, slot time.Time) error {
			ran.add(verb + slot.Format(" 15:04 MST"))
			return nil
		}
	}
	tokyo, err := time.LoadLocation("Asia/Tokyo")
	noError(t, err)
	h := start(t, store, func(a *app, _ *http.ServeMux) {
		a.Cron("report", "0 6 * * *", tokyo, ackafter.CronTakeBack("fix", note("undo"), note("do")), nil)
	})
	h.Advance(24 * time.Hour)
	h.Repair("report", apptest.Repair{TakeBack: "fix"})
	h.Advance(24 * time.Hour)
	equal(t, ran.take(), "do 06:00 JST", "undo 06:00 JST", "do 06:00 JST", "do 06:00 JST")
}
