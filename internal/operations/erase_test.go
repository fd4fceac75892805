package operations_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/keyfunc"
)

// rowsIn counts the rows of a table, which a WHERE clause may follow.
func (r rig) rowsIn(t *testing.T, table string) (n int) {
	t.Helper()
	noError(t, r.db.QueryRowContext(t.Context(), "select count(*) from "+r.prefix+table).Scan(&n))
	return n
}

// A parked run that lost its steps would repeat them, or continue without their results.
func TestEraseKeepsTheStepsOfAMessageThatCanRun(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, r rig) {
		for _, keys := range []bool{false, true} {
			tenant := fmt.Sprint("keys-", keys)
			for _, name := range []string{"B", "A"} { // The first batch has the message of B, but A is the first key.
				k := key("checkout", tenant, name)
				r.insertKey(t, k, inbox.StatusProcessing, r.ago(2*time.Hour), r.ago(-day))
				r.park(t, k, driver.ParkedRetry, inbox.ReasonFailed)
				r.insert(t, "inbox_steps", "tenant, consumer, message_key, step, kind, status, result, started_at",
					tenant, k.Consumer, name, "charge", "call", "done", []byte(`"ch_1"`), r.start)
			}
			request := driver.EraseRequest{Tenant: tenant, Keys: keys, Limit: 1}
			done, err := r.Erase(t.Context(), request)
			noError(t, err)
			request.Before = r.ago(90 * time.Minute) // It covers the key of A, but not its message.
			_, err = r.Erase(t.Context(), request)
			noError(t, err)
			withData := " where result is not null and tenant = '" + tenant + "'"
			for _, table := range []string{"inbox", "inbox_steps"} {
				if r.rowsIn(t, table+withData+" and message_key = 'A'") != 1 {
					t.Errorf("%s: %s has lost the row of a parked run: %+v", tenant, table, done)
				}
			}
			done, err = r.EraseAll(t.Context(), request, nil)
			noError(t, err)
			if n := r.rowsIn(t, "inbox"+withData) + r.rowsIn(t, "inbox_steps"+withData); n > 0 || done.Left {
				t.Errorf("%s: %d rows remain: %+v", tenant, n, done)
			}
		}
	})
}

// Each trigger acts as a consumer between two statements of the erasure.
func TestEraseReportsWhatItSkipped(t *testing.T) {
	t.Parallel()
	const lease = `lease_until = (unixepoch() + 3600) * 1000000`
	for name, c := range map[string]struct {
		limit, busy int
		setup       string
	}{
		"a selected message succeeds": {limit: 3, setup: `create trigger consumer before update on inbox_parked
  when old.message_key = 'P1' begin delete from inbox_parked where message_key = 'P2'; end`},
		"a skipped message fails again": {limit: 10, setup: `update inbox_parked set ` + lease + ` where message_key = 'P2';
create trigger consumer after update on inbox_parked
  when old.message_key = 'P4' begin update inbox_parked set lease_until = null where message_key = 'P2'; end`},
		"a skipped key finishes": {limit: 10, busy: 1, setup: `update inbox set status = 'processing', ` + lease + ` where message_key = 'K1';
create trigger consumer after update on inbox
  when old.message_key = 'K2' begin update inbox set status = 'done', lease_until = null where message_key = 'K1'; end`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := onSQLite(t)
			for _, name := range []string{"K1", "K2"} {
				r.insertKey(t, key("billing", "acme", name), inbox.StatusDone, r.ago(time.Hour), r.ago(-day))
			}
			for _, name := range []string{"P1", "P2", "P3", "P4"} {
				r.park(t, key("billing", "acme", name), driver.ParkedRetry, inbox.ReasonFailed)
			}
			_, err := r.db.ExecContext(t.Context(), c.setup)
			noError(t, err)
			done, err := r.EraseAll(t.Context(), driver.EraseRequest{Tenant: "acme", Limit: c.limit}, nil)
			noError(t, err)
			remaining := r.rowsIn(t, "inbox where result is not null") + r.rowsIn(t, "inbox_parked where state <> 'discarded'")
			if remaining != c.busy || done.Busy != c.busy || done.Left {
				t.Errorf("%d rows remain, want %d and as many busy: %+v", remaining, c.busy, done)
			}
		})
	}
}

func TestHeartbeatDoesNotRestoreAnErasedError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store, db := openSQLite(t)
		noError(t, store.Migrate(t.Context()))
		r := newRig(t, store, db, "")
		consumer, err := inbox.New(store, "mail", keyfunc.JSON("name"), func(_ context.Context, _ *sql.Tx, m *inbox.Message) error {
			return inbox.Permanent(errors.New("no mailbox for " + m.MessageKey))
		}, &inbox.Config{Logger: slog.New(slog.DiscardHandler)})
		noError(t, err)
		queue := memory.New("mail", nil)
		ended := make(chan error, 1)
		go func() { ended <- consumer.Run(t.Context(), queue.Source()) }()
		t.Cleanup(func() { noError(t, <-ended) })
		// errorAfter fails some messages, and returns the error that the following heartbeats store.
		errorAfter := func(names ...string) string {
			for _, name := range names {
				queue.Publish(&broker.Message{Body: fmt.Appendf(nil, `{"name":%q}`, name)})
				noError(t, queue.Drained(t.Context()))
			}
			<-time.After(3 * health.HeartbeatInterval)
			synctest.Wait()
			all, err := r.Instances(t.Context(), "mail")
			if err != nil || len(all) != 1 || all[0].State != driver.Failing {
				t.Fatalf("%+v, %v", all, err)
			}
			return all[0].Error
		}
		if errorAfter("A", "B", "C") == "" {
			t.Error("the error is missing before the erasure")
		}
		_, err = r.EraseAll(t.Context(), driver.EraseRequest{MessageKey: "C", Limit: 10}, nil)
		noError(t, err)
		if text := errorAfter(); text != "" {
			t.Errorf("after the erasure: %q", text)
		}
		if errorAfter("D") == "" {
			t.Error("the error of a later failure is missing")
		}
	})
}
