package differential_test

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

// A message without a type has equal old and new keys.
var (
	oldKey = keyfunc.JSON("id")
	newKey = keyfunc.Custom("id and type", func(m *broker.Message) (string, error) {
		id, err := oldKey.Key(m)
		if kind, _ := m.Headers.Get("type"); len(kind) > 0 {
			id += "-" + string(kind)
		}
		return id, err
	})
)

// event returns a message of event n. Its type is only in a header.
func event(n int, id, kind, body string) *broker.Message {
	return &broker.Message{
		Key:     []byte(id),
		Headers: broker.Headers{{Name: "n", Value: []byte(strconv.Itoa(n))}, {Name: "type", Value: []byte(kind)}},
		Body:    fmt.Appendf(nil, `{"id":%q,"text":%q}`, id, body),
	}
}

func numberOf(m *broker.Message) int {
	text, _ := m.Headers.Get("n")
	n, _ := strconv.Atoi(string(text))
	return n
}

// release is an inbox.Consumer of any transaction type.
type release interface {
	Run(ctx context.Context, source broker.Source) error
	Process(ctx context.Context, m *broker.Message) (inbox.Result, error)
	Park(ctx context.Context, m *broker.Message, failed error) (inbox.Result, error)
	Plan(ctx context.Context, source broker.Source, cfg *inbox.PlanConfig) (*inbox.PlanReport, error)
}

// keyRig runs releases of one consumer. Each run of a handler adds its event's number to the table handled.
type keyRig struct {
	*testing.T
	d       *target
	store   *inboxsql.Store
	release func(key keyfunc.Func, cfg inbox.Config) release

	// These may change while no release runs.
	fail    func(m *inbox.Message) error
	bulk    bool
	publish bool // the handler adds an outbox message
}

func newKeyRig(t *testing.T, d *target) *keyRig {
	t.Helper()
	r := &keyRig{T: t, d: d, store: d.newSQLStore(t, d.admin)}
	switch s := d.newService(t, func(*run) error { return nil }, 0).(type) {
	case *service[pgx.Tx]:
		r.release = releasesOf(r, s)
	case *service[*sql.Tx]:
		r.release = releasesOf(r, s)
	}
	return r
}

// reset returns the rig for another test, with empty tables.
func (r *keyRig) reset(t *testing.T) {
	t.Helper()
	*r = keyRig{T: t, d: r.d, store: r.store, release: r.release}
	for _, table := range []string{"handled", "inbox", "inbox_parked", "inbox_consumers", "inbox_outbox", "inbox_horizons"} {
		mysqltest.Exec(t, r.d.admin, "delete from "+table)
	}
}

func releasesOf[Tx any](r *keyRig, s *service[Tx]) func(keyfunc.Func, inbox.Config) release {
	box, err := outbox.New(s.store, nil)
	must(r.T, err)
	one := func(ctx context.Context, tx Tx, m *inbox.Message) error {
		n := numberOf(&m.Message)
		err := s.handle(ctx, tx, n)
		if err == nil && r.publish {
			err = box.Add(ctx, tx, outbox.Message{Destination: "out"})
		}
		if err == nil && r.fail != nil {
			err = r.fail(m)
		}
		if err != nil {
			return err
		}
		return m.SetResult(n)
	}
	all := func(ctx context.Context, tx Tx, messages []*inbox.Message) error {
		for _, m := range messages {
			if err := one(ctx, tx, m); err != nil {
				return err
			}
		}
		return nil
	}
	return func(key keyfunc.Func, cfg inbox.Config) release {
		cfg.Parking = inbox.Parking{Hold: time.Millisecond, Poll: 20 * time.Millisecond}
		if cfg.Logger == nil {
			cfg.Logger = slog.New(slog.DiscardHandler)
		}
		c, err := inbox.New(s.store, "billing", key, one, &cfg)
		if r.bulk {
			c, err = inbox.NewBulk(s.store, "billing", key, all, &cfg)
		}
		must(r.T, err)
		return c
	}
}

func (r *keyRig) old() release      { return r.release(oldKey, inbox.Config{}) }
func (r *keyRig) changing() release { return r.release(newKey, inbox.Config{PreviousKey: oldKey}) }

func (r *keyRig) changed() release {
	return r.release(newKey, inbox.Config{ReplacesKey: oldKey.Definition()})
}

// run returns when the messages are acked and no parked message is left to run.
func (r *keyRig) run(c release, messages ...*broker.Message) {
	r.Helper()
	r.runUntil(c, func() bool { return r.count("inbox_parked where state in ('retry', 'waiting')") == 0 }, messages)
}

// runUntil returns when the messages are acked and done is true. It may be called concurrently.
func (r *keyRig) runUntil(c release, done func() bool, messages []*broker.Message) {
	r.Helper()
	queue := memory.New("orders", nil)
	queue.Publish(messages...)
	ctx, stop := context.WithTimeout(r.Context(), 2*time.Minute)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() {
		defer stop()
		if err := c.Run(ctx, queue.Source()); err != nil {
			r.Errorf("Run: %v", err)
		}
	})
	_ = queue.Drained(ctx)
	for ctx.Err() == nil && !done() {
		<-time.After(10 * time.Millisecond)
	}
	if ctx.Err() != nil {
		r.Errorf("the messages were not finished: %+v", queue.Stats())
	}
}

func (r *keyRig) count(rows string) (n int) {
	r.Helper()
	var options sql.TxOptions
	if onServer(r.d) {
		options.Isolation = readCommitted // At SERIALIZABLE, this read could fail beside a running consumer.
	}
	tx, err := r.d.admin.BeginTx(r.Context(), &options)
	must(r.T, err)
	defer func() { _ = tx.Rollback() }()
	must(r.T, tx.QueryRowContext(r.Context(), "select count(*) from "+rows).Scan(&n))
	return n
}

func (r *keyRig) runs(n int) int { return r.count("handled where n = " + strconv.Itoa(n)) }

// wantRuns checks the events from 0 on.
func (r *keyRig) wantRuns(want ...int) {
	r.Helper()
	for n := range want {
		if got := r.runs(n); got != want[n] {
			r.Errorf("event %d ran %d times, want %d", n, got, want[n])
		}
	}
}

func (r *keyRig) wantOutcome(c release, m *broker.Message, want inbox.Outcome) inbox.Result {
	r.Helper()
	got, err := c.Process(r.Context(), m)
	if got.Outcome != want {
		r.Errorf("event %d: %q (%v), want %q", numberOf(m), got.Outcome, err, want)
	}
	return got
}

func (r *keyRig) deadLetters() (rows []*driver.ParkedRecord) {
	r.Helper()
	listed, err := r.store.ListParked(r.Context(), driver.ParkedFilter{State: driver.ParkedDead, Limit: 1000})
	must(r.T, err)
	for i := range listed {
		row, err := r.store.GetParked(r.Context(), listed[i].ID)
		must(r.T, err)
		rows = append(rows, row)
	}
	return rows
}

func (r *keyRig) retry(rows ...*driver.ParkedRecord) {
	r.Helper()
	for _, row := range rows {
		_, err := r.store.RetryParked(r.Context(), []int64{row.ID})
		must(r.T, err)
	}
}
