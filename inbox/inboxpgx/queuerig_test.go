package inboxpgx_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/testutil/cutproxy"
	"github.com/ackafter/ackafter/internal/testutil/pgxharness"
	"github.com/ackafter/ackafter/keyfunc"
)

const (
	insertNote = "insert into notes (note) values ($1)"
	countNotes = "select count(*) from notes where note = $1"
)

type work = func(ctx context.Context, tx pgx.Tx) error

// queueRig is a consumer on one connection, whose round trips a proxy counts. The server rejects the note "bad".
type queueRig struct {
	*rig
	proxy    *cutproxy.Proxy
	outside  *pgxpool.Pool
	consumer *inbox.Consumer[pgx.Tx]
	work     work
	keys     int

	mu    sync.Mutex
	ended []error // what OnHandle has been told
}

func newQueueRig(t *testing.T, cfg inbox.Config, changes ...func(*pgxpool.Config)) *queueRig {
	t.Helper()
	r := new(queueRig)
	r.rig = newRigWithPool(t, func(c *pgxpool.Config) {
		r.proxy = cutproxy.New(t, net.JoinHostPort(c.ConnConfig.Host, pgxharness.Port(c)))
		pgxharness.Through(c, r.proxy)
		c.MaxConns = 1
		c.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
		for _, change := range changes {
			change(c)
		}
	})
	r.outside = r.db.Pool(t, nil)
	r.sql("create table notes (id serial, note text not null check (note <> 'bad'))")
	cfg.Logger, cfg.Hooks = slog.New(slog.DiscardHandler), []inbox.Hook{r}
	var err error
	r.consumer, err = inbox.New(r.store, "billing", keyfunc.MessageID(), func(ctx context.Context, tx pgx.Tx, _ *inbox.Message) error { return r.work(ctx, tx) }, &cfg)
	r.must(err)
	r.warm(note("warm"))
	return r
}

func (r *queueRig) OnHandle(ctx context.Context, _ inbox.HandleEvent) (context.Context, func(error)) {
	return ctx, func(err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.ended = append(r.ended, err)
	}
}

func (r *queueRig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// process handles a new message.
func (r *queueRig) process(steps ...work) error {
	r.work = inTurn(steps...)
	r.keys++
	r.ended = nil
	_, err := r.consumer.Process(r.Context(), &broker.Message{ID: fmt.Sprint(r.keys)})
	return err
}

// warm runs steps until the connection has prepared all statements, and then deletes the notes.
func (r *queueRig) warm(steps ...work) {
	r.Helper()
	for range 3 {
		r.must(r.process(steps...))
	}
	r.must(second(r.outside.Exec(r.Context(), "delete from notes")))
}

// turnsOf returns the round trips that the handler's steps add to those of the claim and of COMMIT. The consumer's own rare
// statements can only add to one measurement, so it takes the least of several.
func (r *queueRig) turnsOf(steps ...work) int {
	r.Helper()
	least := 100
	for range 4 {
		r.must(second(r.outside.Exec(r.Context(), "delete from notes")))
		before := r.proxy.Turns()
		r.must(r.process(steps...))
		least = min(least, r.proxy.Turns()-before-2)
	}
	return least
}

func (r *queueRig) text(query string) (text string) {
	r.Helper()
	r.must(r.outside.QueryRow(r.Context(), query).Scan(&text))
	return text
}

func (r *queueRig) wantNotes(want ...string) {
	r.Helper()
	if got := r.text("select coalesce(string_agg(note, ' ' order by id), '') from notes"); got != strings.Join(want, " ") {
		r.Errorf("the notes are %q, want %q", got, want)
	}
}

// wantNothingCommitted checks the last message.
func (r *queueRig) wantNothingCommitted() {
	r.Helper()
	r.wantNotes()
	if r.text(fmt.Sprintf("select count(*)::text from inbox where message_key = '%d'", r.keys)) != "0" {
		r.Error("the key is stored")
	}
}

func inTurn(steps ...work) work {
	return func(ctx context.Context, tx pgx.Tx) (err error) {
		for i := 0; i < len(steps) && err == nil; i++ {
			err = steps[i](ctx, tx)
		}
		return err
	}
}

func queued(sql string, args ...any) work {
	return func(ctx context.Context, tx pgx.Tx) error { return inboxpgx.Queue(ctx, tx, sql, args...) }
}

func executed(sql string, args ...any) work {
	return func(ctx context.Context, tx pgx.Tx) error { return second(tx.Exec(ctx, sql, args...)) }
}

func note(text string) work { return queued(insertNote, text) }

// wantCount fails unless a query returns 1.
func wantCount(query func(ctx context.Context, tx pgx.Tx) pgx.Row) work {
	return func(ctx context.Context, tx pgx.Tx) error {
		var n int
		if err := query(ctx, tx).Scan(&n); err != nil {
			return err
		}
		return same(fmt.Sprint(n), "1")
	}
}

var readsNote = wantCount(func(ctx context.Context, tx pgx.Tx) pgx.Row { return tx.QueryRow(ctx, countNotes, "a") })
