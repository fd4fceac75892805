package inboxpgx_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/pgxharness"
	"github.com/ackafter/ackafter/keyfunc"
)

// Two processes consume one queue in batches, and every message arrives twice. Handlers lock
// the same rows in different orders, ignore errors, end the transaction or check their
// constraints early.
func TestUnderTheLoop(t *testing.T) {
	t.Parallel()
	t.Run("in batches", func(t *testing.T) {
		t.Parallel()
		r := withSettings(t, map[string]string{"deadlock_timeout": "20ms"})
		underTheLoop(t, 20, r, r.store)
	})
	// Then transactions begin with the COMMIT of others.
	t.Run("singly", func(t *testing.T) {
		t.Parallel()
		db := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres))
		pool := db.Pool(t, func(c *pgxpool.Config) {
			c.ConnConfig.RuntimeParams["deadlock_timeout"] = "20ms"
			c.MaxConns = 12 // Connections are kept only while others are free.
		})
		store := &counting{Store: pgxharness.NewStore(t, pool, "")}
		underTheLoop(t, 1, &rig{t, db, pool, store.Store}, store)
		if n := store.chains.Load(); n < 40 {
			t.Errorf("only %d transactions began with the COMMIT of another one", n)
		}
	})
}

// counting counts transactions that begin with the COMMIT of another one.
type counting struct {
	*inboxpgx.Store
	chains atomic.Int64
}

func (s *counting) Begin(ctx context.Context, claims []driver.Claim, o driver.BeginOptions) (driver.Batch[pgx.Tx], error) {
	b, err := s.Store.Begin(ctx, claims, o)
	if err != nil {
		return nil, err
	}
	return &counted{b, s}, nil
}

type counted struct {
	driver.Batch[pgx.Tx]
	s *counting
}

func (b *counted) CommitAndBegin(ctx context.Context, o driver.BeginOptions, next func() []driver.Claim) (func(context.Context) driver.Batch[pgx.Tx], error) {
	begun, err := b.Batch.(driver.Chainer[pgx.Tx]).CommitAndBegin(ctx, o, next)
	if begun == nil {
		return nil, err
	}
	return func(ctx context.Context) driver.Batch[pgx.Tx] {
		next := begun(ctx)
		if next == nil {
			return nil
		}
		b.s.chains.Add(1)
		return &counted{next, b.s}
	}, err
}

func underTheLoop(t *testing.T, batchSize int, r *rig, store inbox.Store[pgx.Tx]) {
	t.Helper()
	const n = 200
	r.sql("create table effects (k text not null, note text not null)")
	r.sql("create table accounts (id integer primary key, n integer not null)")
	r.sql("insert into accounts values (0, 0), (1, 0)")

	queue := memory.New("orders", &memory.Config{Lane: memory.Unordered})
	for range 2 {
		for i := range n {
			queue.Publish(&broker.Message{Body: fmt.Appendf(nil, `{"id": "%d"}`, i)})
		}
	}
	config := &inbox.Config{
		Workers: 3, BatchSize: batchSize, Logger: slog.New(slog.DiscardHandler),
		// From the fifth on, a message's deadlocks use attempts. Here six in a row do occur.
		Retry: inbox.Retry{MaxAttempts: 7, Backoff: time.Millisecond},
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	runCtx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 2)
	for range 2 {
		consumer, err := inbox.New(store, "billing", keyfunc.JSON("id"), oddHandler, config)
		if err != nil {
			t.Fatal(err)
		}
		go func() { ended <- consumer.Run(runCtx, queue.Source()) }()
	}
	if err := queue.Drained(ctx); err != nil {
		t.Error(err)
	}
	stop()
	for range 2 {
		if err := <-ended; err != nil {
			t.Errorf("Run: %v", err)
		}
	}
	good, dead := 0, 0
	for i := range n {
		k := strconv.Itoa(i)
		effects := r.count("select count(*) from effects where k = $1::text", k)
		rows := r.count("select count(*) from inbox where message_key = $1::text", k)
		parked := r.count("select count(*) from inbox_parked where message_key = $1::text and state = 'dead'", k)
		want := [3]int{1, 1, 0}
		switch i % 20 {
		case 3, 9:
			want = [3]int{0, 0, 1}
		case 7:
			// In a batch the handler could not commit; alone it could. Either way a
			// person is told, and the key is not there without the work.
			want = [3]int{min(effects, 1), min(effects, 1), 1}
		}
		if got := [3]int{effects, rows, parked}; got != want {
			t.Errorf("message %d: effects, rows, dead letters are %v, want %v", i, got, want)
		}
		good += effects
		dead += parked
	}
	if got := r.count("select sum(n) from accounts"); got != 2*good {
		t.Errorf("accounts have %d, want %d", got, 2*good)
	}
	if good < 170 || good > 180 || dead != 30 {
		t.Errorf("%d effects and %d dead letters, want 170 to 180 and 30", good, dead)
	}
	if n := r.count("select count(*) from inbox_guard"); n != 0 {
		t.Errorf("%d guard rows are left", n)
	}
}

// oddHandler does its work, and by the message's number something wrong.
func oddHandler(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
	i, err := strconv.Atoi(m.MessageKey)
	if err != nil {
		return err
	}
	for j := range 2 {
		if _, err := tx.Exec(ctx, "update accounts set n = n + 1 where id = $1", (i+j)%2); err != nil {
			return err
		}
	}
	if _, err := tx.Exec(ctx, "insert into effects values ($1, 'work')", m.MessageKey); err != nil {
		return err
	}
	switch i % 20 {
	case 3:
		_, _ = tx.Exec(ctx, "select 1/0")
	case 7:
		_, _ = tx.Conn().Exec(ctx, "commit")
	case 9:
		_ = tx.Rollback(ctx)
	case 11:
		_, err = tx.Exec(ctx, "set constraints all immediate")
	case 13:
		if m.Attempt == 1 {
			return errors.New("once")
		}
	}
	return err
}
