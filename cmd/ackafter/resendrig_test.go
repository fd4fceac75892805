package main

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/pipeline"
)

// sending is what a handler does beside its booking.
type sending func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error

// payroll is an App whose consumer "billing" books, and sends what a test says. Its job "payout" and the receiver "ledger" of
// its destination "invoices" write their arguments to the table effects. Both run on the same database.
type payroll struct {
	*repair
	payout   *ackafter.Job[*sql.Tx, string]
	invoices *ackafter.Destination[*sql.Tx]
	// received is the queue of "ledger".
	received                       *memory.Queue
	handler, takeBack, afterPayout atomic.Pointer[sending]
}

func onEachPayroll(t *testing.T, test func(*testing.T, *payroll)) {
	t.Helper()
	onEachDatabase(t, func(t *testing.T, term *terminal) { test(t, startPayroll(term, false)) })
}

// startPayroll makes "billing" a pipeline if asked to. That first sends, and then books in a second step.
func startPayroll(term *terminal, asPipeline bool) *payroll {
	p := &payroll{repair: newRepair(newLedger(term)), received: memory.New("invoices", nil)}
	p.exec("create table effects (name varchar(100) not null)")
	app, err := ackafter.New(p.store, &ackafter.Config{Logger: quiet(), Outbox: &outbox.Config{PollInterval: 50 * time.Millisecond}})
	noError(p.t, err)
	cfg := &inbox.Config{Parking: oftenPolling.Parking}
	p.invoices = app.Destination("invoices", func(context.Context) (broker.Publisher, error) { return queuePublisher{p.received}, nil })
	refund := func(ctx context.Context, tx *sql.Tx, m *inbox.Message, _ string) error {
		return p.writer("refund")(ctx, tx, m)
	}
	p.payout = app.Job("payout", ackafter.TakeBack("corrected", refund, func(ctx context.Context, tx *sql.Tx, m *inbox.Message, name string) error {
		return p.then(p.writer("payout "+name), &p.afterPayout)(ctx, tx, m)
	}), &ackafter.JobConfig[string]{Inbox: cfg})
	receive := func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		return p.writer("invoice "+string(m.Body))(ctx, tx, m)
	}
	app.Consume("ledger", opener(p.received), outbox.KeyFunc(), inbox.TakeBack("corrected", p.writer("reversal"), receive), cfg)
	unbook := p.then(p.unbook, &p.takeBack)
	if asPipeline {
		send := inSteps(p.then(nil, &p.handler), p.handle)
		app.Pipeline("billing", opener(p.queue), p.key, inbox.TakeBack("fix", inSteps(unbook), send), &pipeline.Config{Inbox: cfg})
	} else {
		app.Consume("billing", opener(p.queue), p.key, inbox.TakeBack("fix", unbook, p.then(p.handle, &p.handler)), cfg)
	}
	p.launch(app)
	p.await("count(distinct consumer) from inbox_instances where consumer <> ''", 3)
	p.await("count(distinct destination) from inbox_instances where destination <> ''", 2) // --resend accepts only known names.
	return p
}

// launch runs an App until the test ends, or until stop is called.
func (l *ledger) launch(app *ackafter.App[*sql.Tx]) (stop func()) {
	ctx, cancel := context.WithCancel(l.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- app.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		noError(l.t, <-ended)
	})
	l.t.Cleanup(stop)
	return stop
}

func opener(queue *memory.Queue) ackafter.Opener {
	return func(context.Context) (broker.Source, error) { return queue.Source(), nil }
}

type queuePublisher struct{ queue *memory.Queue }

func (p queuePublisher) Publish(_ context.Context, messages ...*broker.Message) error {
	p.queue.Publish(messages...)
	return nil
}

func inSteps(steps ...inbox.Handler[*sql.Tx]) pipeline.Handler[*sql.Tx] {
	return func(ctx context.Context, run *pipeline.Run[*sql.Tx], m *inbox.Message) (err error) {
		for i := 0; i < len(steps) && err == nil; i++ {
			_, err = run.Tx(ctx, fmt.Sprint("step ", i), func(ctx context.Context, tx *sql.Tx, _ pipeline.Step) (int, error) {
				return 0, steps[i](ctx, tx, m)
			})
		}
		return err
	}
}

// then returns a handler that calls first, unless that is nil, and then the current value of second.
func (*payroll) then(first inbox.Handler[*sql.Tx], second *atomic.Pointer[sending]) inbox.Handler[*sql.Tx] {
	return func(ctx context.Context, tx *sql.Tx, m *inbox.Message) (err error) {
		if first != nil {
			err = first(ctx, tx, m)
		}
		if send := second.Load(); err == nil && send != nil {
			err = (*send)(ctx, tx, m)
		}
		return err
	}
}

func (p *payroll) writer(effect string) inbox.Handler[*sql.Tx] {
	return func(ctx context.Context, tx *sql.Tx, _ *inbox.Message) error {
		_, err := tx.ExecContext(ctx, p.rebind("insert into effects values ($1)"), effect)
		return err
	}
}

func (p *payroll) sends(all ...sending) { p.handler.Store(new(inTurn(all))) }

func inTurn(all []sending) sending {
	return func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		for _, send := range all {
			if err := send(ctx, tx, m); err != nil {
				return err
			}
		}
		return nil
	}
}

func (p *payroll) pays(name string) sending {
	return func(ctx context.Context, tx *sql.Tx, _ *inbox.Message) error { return p.payout.Add(ctx, tx, name) }
}

func (p *payroll) bills(body string) sending {
	return func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		return p.invoices.Add(ctx, tx, outbox.Message{Key: m.Key, Body: []byte(body)})
	}
}

// setsTimer names the timer after the message's key.
func (p *payroll) setsTimer(delay time.Duration, name string) sending {
	return func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		return p.payout.After(ctx, tx, "", m.MessageKey, delay, name)
	}
}

// first lets the wrong handler run for some keys, and plans their repair.
func (p *payroll) first(ids ...string) (source string) {
	p.t.Helper()
	history := p.events(ids...)
	p.queue.Publish(history...)
	p.await("count(*) from inbox where consumer = 'billing' and status = 'done'", len(ids))
	p.settle()
	source = p.file(history...)
	p.plan(source).expect(p.t, exitOK)
	return source
}

// settle waits until the receivers have got all that is due.
func (p *payroll) settle() {
	p.t.Helper()
	p.await("count(*) from inbox_outbox", 0)
	noError(p.t, p.received.Drained(p.t.Context()))
	p.await("count(*) from inbox_parked where state in ('retry', 'waiting')", 0)
}

func (p *payroll) wantEffects(want ...string) {
	p.t.Helper()
	p.settle()
	p.wantTexts("select name from effects", want...)
}

// wantDead takes the consumer and the reason of each dead letter.
func (p *payroll) wantDead(want ...string) {
	p.t.Helper()
	p.wantTexts("select concat(consumer, ' ', reason) from inbox_parked where state = 'dead'", want...)
}

// texts returns the sorted results of a query.
func (l *ledger) texts(query string) (all []string) {
	l.t.Helper()
	rows, err := l.db.QueryContext(l.t.Context(), query)
	noError(l.t, err)
	defer rows.Close()
	for rows.Next() {
		var text string
		noError(l.t, rows.Scan(&text))
		all = append(all, text)
	}
	noError(l.t, rows.Err())
	slices.Sort(all)
	return all
}

func (l *ledger) wantTexts(query string, want ...string) {
	l.t.Helper()
	if got := l.texts(query); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		l.t.Errorf("%s: %q, want %q", query, got, want)
	}
}

// transact runs a function as the application would, outside any handler.
func (p *payroll) transact(key string, work sending) {
	p.t.Helper()
	tx, err := p.db.BeginTx(p.t.Context(), nil)
	noError(p.t, err)
	noError(p.t, work(p.t.Context(), tx, &inbox.Message{MessageKey: key}))
	noError(p.t, tx.Commit())
}

// fireTimers makes all timers and scheduled messages due, and waits until those have been moved.
func (p *payroll) fireTimers() {
	p.t.Helper()
	ids := strings.Join(p.texts("select id from inbox_scheduled"), ", ")
	p.setTime("inbox_scheduled", "due_at", time.Now().Add(-time.Minute))
	p.await("count(*) from inbox_scheduled where id in ("+ids+")", 0)
}
