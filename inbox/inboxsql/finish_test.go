package inboxsql_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/sourcetest"
)

// Finish can give up while a goroutine of the handler is in a statement. The end of the batch must then end the
// handler's *sql.Tx, or database/sql keeps a goroutine for it, and its statements outlive the batch.
func TestFinishCanceledDuringAStatement(t *testing.T) {
	t.Parallel()
	for name, commits := range map[string]bool{"Abort": false, "Commit": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store, db := postgresStore(t)
			b := begin(t, store, "k")
			tx := start(t, b, 0)
			var pid int
			if err := tx.QueryRowContext(t.Context(), "select pg_backend_pid()").Scan(&pid); err != nil {
				t.Fatal(err)
			}
			var handler sync.WaitGroup
			handler.Go(func() { _, _ = tx.ExecContext(t.Context(), "select pg_sleep(60) as unfinished") })
			// PostgreSQL ignores a cancel request that arrives before the statement.
			sourcetest.Until(t, "the server runs the statement", func() bool {
				const sleeping = "select pid from pg_stat_activity where pid = $1 and wait_event = 'PgSleep'"
				return db.QueryRowContext(t.Context(), sleeping, pid).Scan(new(int)) == nil
			})
			ctx, cancel := context.WithCancel(t.Context())
			cancel()

			if err := b.Finish(ctx, 0, true, nil); !errors.Is(err, context.Canceled) {
				t.Errorf("Finish: %v, want the context's error", err)
			}
			if !commits {
				b.Abort()
			} else if err := b.Commit(t.Context()); !errors.Is(err, driver.ErrNotCommitted) {
				t.Errorf("Commit: %v, want ErrNotCommitted", err)
			}
			handler.Wait()
			sourcetest.Until(t, "the transaction is done, and the pool has its connection", func() bool {
				_, err := tx.ExecContext(t.Context(), "select 1")
				ended := errors.Is(err, sql.ErrTxDone)
				return ended && db.Stats().InUse == 0
			})
		})
	}
}
