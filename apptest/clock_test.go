package apptest_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/apptest"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
)

// The job sets its next timer for the next midnight, which the real clock would never reach.
func TestOneClockServesSchedulesTimersAndHandlers(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, _ *sql.DB, store *inboxsql.Store) {
		const day = 24 * time.Hour
		var ran journal
		note := func(ctx context.Context, name string) {
			ran.add(name + ackafter.Now(ctx).UTC().Format(" 15:04:05.999"))
		}
		h := start(t, store, func(a *app, api *http.ServeMux) {
			var nightly *ackafter.Job[*sql.Tx, int]
			setTimer := func(ctx context.Context, tx *sql.Tx) error {
				return nightly.At(ctx, tx, "", "next", ackafter.Now(ctx).Truncate(day).Add(day), 0)
			}
			nightly = a.Job("nightly", func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, _ int) error {
				note(ctx, "timer")
				return setTimer(ctx, tx)
			}, nil)
			a.Cron("report", "30 6 * * *", time.UTC, func(ctx context.Context, _ *sql.Tx, _ time.Time) error {
				note(ctx, "slot")
				return nil
			}, nil)
			api.Handle("/start", a.Idempotent("api", ackafter.SharedKeys, func(w http.ResponseWriter, r *http.Request, tx *sql.Tx) {
				note(r.Context(), "request")
				if setTimer(r.Context(), tx) != nil {
					w.WriteHeader(http.StatusInternalServerError)
					return
				}
				w.WriteHeader(http.StatusOK)
			}, nil))
		})
		h.Advance(h.Now().Truncate(day).Add(day + 18*time.Hour).Sub(h.Now()))
		ran.take()
		equal(t, []int{h.Post("/start", "1", nil).Code}, http.StatusOK)
		h.Advance(2 * day)
		equal(t, ran.take(), "request 18:00:00", "timer 00:00:00", "slot 06:30:00", "timer 00:00:00", "slot 06:30:00")
	})
}

func TestASlotIsRetriedBeforeTheNext(t *testing.T) {
	t.Parallel()
	_, store := apptest.SQLite(t)
	var ran journal
	var first time.Time
	h := start(t, store, func(a *app, _ *http.ServeMux) {
		a.Cron("report", "@hourly", time.UTC, func(ctx context.Context, _ *sql.Tx, slot time.Time) error {
			if first.IsZero() {
				first = slot
				return inbox.RetryAfter(errors.New("not yet"), 90*time.Minute)
			}
			ran.add(fmt.Sprint(slot.Sub(first), " at ", ackafter.Now(ctx).Sub(first)))
			return nil
		}, nil)
	})
	h.Advance(h.Now().Truncate(time.Hour).Add(3 * time.Hour).Sub(h.Now()))
	equal(t, ran.take(), "0s at 1h30m0s", "1h0m0s at 1h30m0s", "2h0m0s at 2h0m0s")
}
