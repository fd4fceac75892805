package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

const bystanderEvery = 20 * time.Millisecond

// lockOrder is the order in which the handlers lock tables.
var lockOrder = []string{"stock", "accounts", "tellers", "branches"}

// startBystander starts an application that updates the handler's rows beside the
// consumer: those of two messages per transaction, correctly ordered. Its deadlocks and
// its slowest transaction go into the meter.
func startBystander(ctx context.Context, pool *pgxpool.Pool, j *job) (stop func() error) {
	if j.handler.updates == nil {
		return func() error { return nil }
	}
	stopped, result := make(chan struct{}), make(chan error, 1)
	go func() {
		defer close(result)
		random := rand.New(rand.NewPCG(seed, seed))
		for {
			select {
			case <-stopped:
				return
			case <-time.After(bystanderEvery):
			}
			updates := append(j.handler.updates(random.Uint32(), random.Uint32()), j.handler.updates(random.Uint32(), random.Uint32())...)
			began := time.Now()
			err := updateInOrder(ctx, pool, updates)
			j.meter.bystander = max(j.meter.bystander, time.Since(began))
			if isDeadlock(err) {
				j.meter.deadlocks.Add(1)
			} else if err != nil {
				result <- fmt.Errorf("bystander: %w", err)
				return
			}
		}
	}()
	return func() error {
		close(stopped)
		return <-result
	}
}

func updateInOrder(ctx context.Context, pool *pgxpool.Pool, updates []update) error {
	slices.SortFunc(updates, func(a, b update) int {
		return cmp.Or(slices.Index(lockOrder, a.table)-slices.Index(lockOrder, b.table), cmp.Compare(a.id, b.id))
	})
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		for _, u := range updates {
			if err := u.run(ctx, tx); err != nil {
				return err
			}
		}
		return nil
	})
}

func isDeadlock(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pg.Code == "40P01"
}
