package inboxadmin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox/internal/dialect"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/retry"
)

// laneBarrier lets an operator add pending rows to the lanes of a running consumer.
//
// Such a row stops each claim of its lane that comes after it. But a handler that has passed its claim may still run, in any
// process, and the row must not run beside it. So the row is stored as due only after hold, when all those handlers have timed
// out. Then release waits for them to end, and makes it due at once. If this process dies in between, the row is merely late.
// A lock on the lane would be more precise, but every message would pay for it.
type laneBarrier struct {
	admin    *Admin
	consumer string
	hold     time.Duration // see intake.Report.Longest
	leases   bool          // see intake.Report.Leases

	// outlasted are the transactions that were open for longer than hold, and so are not the consumer's.
	outlasted []string
}

// isHeld is true of a parked row p that may wait for release. A row that has run since has attempts, or is postponed.
const isHeld = `(p.state = 'retry' and p.attempts = 0 and p.reason <> 'postponed' and p.next_attempt_at > {now} and p.lease_until is null)`

// holdRows returns the statement that makes rows due after b.hold.
func (b *laneBarrier) holdRows(ids []int64) sqlstore.Statement {
	return sqlstore.ChangeParked(`true`, `next_attempt_at = {now} + {interval $2}`).With(sqlstore.IDList(ids), b.hold.Microseconds())
}

// release makes committed rows due as soon as that is safe. It takes at most b.hold.
func (b *laneBarrier) release(ctx context.Context, ids []int64) error {
	if len(ids) == 0 {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, b.hold)
	defer cancel()
	open, err := awaitEnd(limited, b.writers)
	if err == nil && b.leases { // The transactions that took the leases have committed now.
		_, err = awaitEnd(limited, b.leasedKeys)
	}
	if err == nil {
		err = b.admin.write(limited, func(run sqlstore.Runner) error {
			return run(limited, sqlstore.ChangeParked(isHeld, `next_attempt_at = {now}`).With(sqlstore.IDList(ids)))
		})
	}
	if isDueAnyway := limited.Err() != nil && ctx.Err() == nil; isDueAnyway {
		b.outlasted = append(b.outlasted, open...)
		return nil
	}
	return err
}

// awaitEnd waits until list no longer has any name that it had at first. With an error, it returns those that are left.
func awaitEnd(ctx context.Context, list func(context.Context) ([]string, error)) (open []string, err error) {
	const soonest, latest = 5 * time.Millisecond, 250 * time.Millisecond
	if open, err = list(ctx); err != nil {
		return nil, err
	}
	for try := 1; len(open) > 0; try++ {
		retry.Sleep(ctx, retry.Step(try, soonest, latest))
		current, err := list(ctx)
		if err != nil {
			return open, err
		}
		open = slices.DeleteFunc(open, func(name string) bool { return !slices.Contains(current, name) })
	}
	return nil, nil
}

func (b *laneBarrier) writers(ctx context.Context) ([]string, error) {
	lister, ok := b.admin.dialect.(dialect.WriterLister)
	if !ok {
		return nil, nil // The only writer had ended before the rows were stored.
	}
	names, err := lister.Writers(ctx, b.admin.db)
	if err != nil {
		return nil, fmt.Errorf("list the open transactions: %w", err)
	}
	return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(b.outlasted, name) }), nil
}

// leasedKeys lists the runs of a pipeline. It has no index, so it reads all keys.
func (b *laneBarrier) leasedKeys(ctx context.Context) (names []string, err error) {
	const running = `select tenant, message_key from @inbox where consumer = $1 and status = 'processing' and lease_until > {now}`
	err = b.admin.query(ctx, running, func(rows sqlstore.Rows) error {
		var tenant, key string
		err := rows.Scan(&tenant, &key)
		names = append(names, tenant+"\x00"+key)
		return err
	}, b.consumer)
	return names, err
}
