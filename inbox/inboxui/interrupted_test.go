package inboxui_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/pipeline"
)

// interruptedShop is a shop with something for each action to change. Its dashboard and its operator use a pool that cancels them.
type interruptedShop struct {
	*shop
	cut      *interrupter
	operator *shop
}

func onEachInterruptedShop(t *testing.T, test func(*testing.T, interruptedShop)) {
	for name, connect := range connectors {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name != "SQLite" {
				testenv.Slow(t)
			}
			cut := &interrupter{Connector: connect(t)}
			s := newShop(t, sql.OpenDB(cut.Connector))
			noError(t, s.store.Migrate(t.Context()))
			s.fill(t)
			test(t, interruptedShop{s, cut, newShop(t, cut.open())})
		})
	}
}

// fill stores the dead letters 1 to 3 of billing, the dead letter 4 with an open call, two outbox messages, and a few other rows.
func (s *shop) fill(t *testing.T) {
	s.handle(t, event("0", "paid"))
	for _, order := range []string{"1", "2", "3"} {
		s.fail(t, event(order, "paid"), errors.New("no such card"))
	}
	s.parkOpenCall(t, "4")
	box, err := outbox.New(s.store, nil)
	noError(t, err)
	mailer, err := inbox.New(s.store, "mailer", keyfunc.JSON("order", "event"), func(ctx context.Context, tx *sql.Tx, _ *inbox.Message) error {
		return box.Add(ctx, tx, outbox.Message{Destination: "mail", Body: []byte("{}")})
	}, &inbox.Config{Logger: quiet})
	noError(t, err)
	for _, order := range []string{"5", "6"} {
		_, err = mailer.Process(t.Context(), event(order, "paid"))
		noError(t, err)
	}
	for _, statement := range []string{
		`update inbox_outbox set attempts = 1, retry_at = (select max(expires_at) from inbox)`,
		`update inbox set source = 'orders', position = 7`,
		`insert into inbox_horizons (consumer, source, position, updated_at) select 'billing', 'orders', 3, max(processed_at) from inbox`,
		`insert into inbox_notices (id, consumer, step, correlation_id, started_at) select 'n1', 'shipping', 'label', 'c1', max(processed_at) from inbox`,
	} {
		_, err := s.db.ExecContext(t.Context(), statement)
		noError(t, err)
	}
}

// parkOpenCall leaves a dead letter of the pipeline shipping, whose step "label" has an unknown outcome.
func (s *shop) parkOpenCall(t *testing.T, order string) {
	t.Helper()
	shipping, err := pipeline.New(s.store, "shipping", keyfunc.JSON("order", "event"), func(ctx context.Context, run *pipeline.Run[*sql.Tx], _ *inbox.Message) error {
		_, err := run.Call(ctx, "label", func(context.Context, pipeline.Step) (string, error) { return "", errors.New("gateway timeout") }, nil)
		return err
	}, &pipeline.Config{Inbox: &inbox.Config{Logger: quiet}})
	noError(t, err)
	m := event(order, "paid")
	_, failure := shipping.Process(t.Context(), m)
	_, err = shipping.Park(t.Context(), m, failure)
	noError(t, err)
}

// dump returns the rows of tables as text.
func (s *shop) dump(t *testing.T, tables ...string) (all []string) {
	t.Helper()
	for _, table := range tables {
		all = append(all, s.rowsOf(t, table)...)
	}
	slices.Sort(all)
	return all
}

func (s *shop) rowsOf(t *testing.T, table string) (all []string) {
	t.Helper()
	rows, err := s.db.QueryContext(t.Context(), "select * from "+table)
	noError(t, err)
	defer rows.Close()
	names, err := rows.Columns()
	noError(t, err)
	for rows.Next() {
		values, dest := make([]any, len(names)), make([]any, len(names))
		for i := range dest {
			dest[i] = &values[i]
		}
		noError(t, rows.Scan(dest...))
		all = append(all, fmt.Sprint(table, values))
	}
	noError(t, rows.Err())
	return all
}

var changeableTables = []string{
	"inbox", "inbox_parked", "inbox_steps", "inbox_pauses", "inbox_outbox", "inbox_scheduled", "inbox_notices", "inbox_consumers", "inbox_horizons", "inbox_losses", "inbox_bindings",
}

// interruptEverywhere cancels an action at its first statement, then at its second, and so on, until it has a record. Before that, it must
// change nothing. From then on, the rows that a table and a condition select must be gone.
func (s interruptedShop) interruptEverywhere(t *testing.T, name, gone string, act func(context.Context)) {
	t.Helper()
	if len(s.dump(t, gone)) == 0 {
		t.Fatalf("%s has nothing to change", name)
	}
	before, records := s.dump(t, changeableTables...), len(s.dump(t, "inbox_actions where actor = 'ann'"))
	for n := 1; ; n++ {
		ctx := s.cut.cancelAt(t.Context(), n)
		act(ctx)
		switch after := s.dump(t, changeableTables...); {
		case len(s.dump(t, "inbox_actions where actor = 'ann'")) > records:
			if left := s.dump(t, gone); len(left) > 0 || n < 3 {
				t.Fatalf("%s, canceled at statement %d, has a record, and has left %q", name, n, left)
			}
			return
		case !slices.Equal(after, before):
			t.Fatalf("%s, canceled at statement %d, has no record, but has changed\n%q to\n%q", name, n, before, after)
		case ctx.Err() == nil:
			t.Fatalf("%s has ended after %d statements without a change", name, n-1)
		}
	}
}

// The browser's connection is cut, which cancels the request.
func TestACanceledActionIsAllOrNothing(t *testing.T) {
	t.Parallel()
	onEachInterruptedShop(t, func(t *testing.T, s interruptedShop) {
		v := s.operator.open(t, everything)
		for _, c := range []struct{ page, form, gone string }{
			{"view=pause&consumer=billing", "for=1h", "inbox_consumers where not exists (select 1 from inbox_pauses)"},
			{"view=resume&consumer=billing", "", "inbox_pauses"},
			{"view=pause&destination=mail", "", "inbox_consumers where not exists (select 1 from inbox_pauses)"},
			{"view=resume&destination=mail", "", "inbox_pauses"},
			{"view=confirm&action=retry&id=1", "", "inbox_parked where id = 1 and state = 'dead'"},
			{"view=confirm&action=discard&id=2", "", "inbox_parked where id = 2 and state = 'dead'"},
			{"view=correct&id=3", `body={"order":"3","event":"paid"}`, "inbox_parked where id = 3 and state = 'dead'"},
			{
				"view=resolve&consumer=shipping&key=4%7Cpaid&step=label", "outcome=not-happened",
				"inbox_parked where id = 4 and (state = 'dead' or exists (select 1 from inbox_steps where status = 'started'))",
			},
			{"view=outbox-confirm&action=retry&id=1", "", "inbox_outbox where id = 1 and retry_at = (select retry_at from inbox_outbox where id = 2)"},
			{"view=outbox-confirm&action=discard&id=2", "", "inbox_outbox where id = 2"},
			{"view=dismiss&notice=n1", "", "inbox_notices"},
			{"view=retire&consumer=mailer", "", "inbox_consumers where consumer = 'mailer' and last_seen_at >= first_seen_at"},
		} {
			s.cut.cancelAt(t.Context(), 0)
			target := html.UnescapeString(action.FindStringSubmatch(v.get("?" + c.page).shows(ok).Body.String())[1])
			s.interruptEverywhere(t, c.page, c.gone, func(ctx context.Context) {
				r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/"+target, strings.NewReader("note=why&"+c.form))
				r.Header = http.Header{"User": {"ann"}, "Content-Type": {"application/x-www-form-urlencoded"}}
				v.handler.ServeHTTP(httptest.NewRecorder(), r)
			})
		}
	})
}

// These actions have no page. An erasure has several transactions, of which each of these requests needs one.
func TestACanceledCommandIsAllOrNothing(t *testing.T) {
	t.Parallel()
	onEachInterruptedShop(t, func(t *testing.T, s interruptedShop) {
		noError(t, s.store.Checkpoints().SaveLoss(t.Context(), &driver.Loss{ID: "l1", Consumer: "billing", Found: time.Now(), To: time.Now()}))
		a := s.operator.admin.As("ann", "why")
		erase := func(r driver.EraseRequest) func(context.Context) {
			r.Limit = 10
			return func(ctx context.Context) { _, _ = a.EraseAll(ctx, r, nil) }
		}
		s.interruptEverywhere(t, "forget a result", "inbox where result is not null", erase(driver.EraseRequest{MessageKey: "0|paid"}))
		s.interruptEverywhere(t, "forget a message", "inbox_parked where id = 1 and body is not null", erase(driver.EraseRequest{MessageKey: "1|paid"}))
		s.interruptEverywhere(t, "delete a message", "inbox_parked where id = 2", erase(driver.EraseRequest{MessageKey: "2|paid", Keys: true}))
		s.interruptEverywhere(t, "delete a key", "inbox where message_key = '0|paid'", erase(driver.EraseRequest{MessageKey: "0|paid", Keys: true}))
		s.interruptEverywhere(t, "forget an outbox message", "inbox_outbox where id = 1", erase(driver.EraseRequest{MessageKey: "5|paid"}))
		s.interruptEverywhere(t, "undo", "inbox where message_key = '6|paid'", func(ctx context.Context) {
			_, _ = a.Undo(ctx, operations.UndoRequest{Consumer: "mailer", MessageKeys: []string{"6|paid"}})
		})
		s.interruptEverywhere(t, "forget an undone key", "inbox_consumers where not exists (select 1 from inbox where message_key = '6|paid')",
			erase(driver.EraseRequest{MessageKey: "6|paid"}))
		s.handle(t, event("7", "paid"))
		_, err := s.db.ExecContext(t.Context(), `update inbox set source = 'orders', position = 8`)
		noError(t, err)
		s.interruptEverywhere(t, "reset the horizon",
			"inbox as i where consumer = 'billing' and (i.position is not null or exists (select 1 from inbox_horizons as h where h.position is not null))",
			func(ctx context.Context) { _ = a.ResetHorizon(ctx, "billing", "orders") })
		s.addTimer(t)
		s.interruptEverywhere(t, "cancel a timer", "inbox_scheduled", func(ctx context.Context) { _, _ = a.CancelTimer(ctx, operations.Timer{Job: "expiry", ID: "T1"}) })
		s.interruptEverywhere(t, "dismiss losses", "inbox_losses", func(ctx context.Context) { _, _ = a.DismissLosses(ctx, "billing") })
		s.interruptEverywhere(t, "rename", "inbox where consumer = 'billing'", func(ctx context.Context) {
			_, _ = a.RenameConsumer(ctx, operations.RenameRequest{From: "billing", To: "invoices", Stopped: true})
		})
	})
}
