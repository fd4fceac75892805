package inboxsql

import (
	"context"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/inbox/internal/dialect"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// sharedPool implements sqlstore.DB.
type sharedPool struct{ s *Store }

// writerTimeout is how long a write outside of a batch waits for this store's batches on SQLite.
const writerTimeout = 10 * time.Second

func (p sharedPool) Call(ctx context.Context, op string, fn func(ctx context.Context) error) error {
	return p.s.call(ctx, op, func(ctx context.Context) error {
		return p.s.stale.Call(ctx, p.Read, func() error {
			if err := p.s.detectDialect(ctx); err != nil {
				return err
			}
			return fn(ctx)
		})
	})
}

// call applies Config.Timeout to fn, and explains its error.
func (s *Store) call(ctx context.Context, op string, fn func(ctx context.Context) error) error {
	ctx, cancel := s.withTimeout(ctx, 0)
	defer cancel()
	if err := fn(ctx); err != nil {
		return fmt.Errorf("inboxsql: %s: %w", op, s.failed(ctx, s.d.Explain(ctx, s.db, wrapIfConnLost(err))))
	}
	return nil
}

func (p sharedPool) Dialect() *sqlstore.Dialect { return p.s.sql }

func (p sharedPool) Read(ctx context.Context, queries ...sqlstore.Statement) error {
	return p.s.d.Read(ctx, p.s.db, queries...)
}

func (p sharedPool) Write(ctx context.Context, statements ...sqlstore.Statement) error {
	if len(statements) != 1 {
		return p.Transact(ctx, func(run sqlstore.Runner) error { return run(ctx, statements...) })
	}
	slot, err := p.s.awaitWriter(ctx, time.Now().Add(writerTimeout))
	if err != nil {
		return err
	}
	defer slot.Leave()
	return p.s.d.Write(ctx, p.s.db, statements[0])
}

func (p sharedPool) Transact(ctx context.Context, fn func(run sqlstore.Runner) error) error {
	slot, err := p.s.awaitWriter(ctx, time.Now().Add(writerTimeout))
	if err != nil {
		return err
	}
	defer slot.Leave()
	return p.s.d.Transact(ctx, p.s.db, false, func(q dialect.Querier) error { return fn(p.s.runner(q)) })
}

// runner returns a function that runs statements on q.
func (s *Store) runner(q dialect.Querier) sqlstore.Runner { return dialect.Runner(s.sql, q) }
