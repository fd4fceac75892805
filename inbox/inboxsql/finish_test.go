package inboxsql_test

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"errors"
	"sync"
	"testing"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/internal/testutil/sourcetest"
)

// onEncode is an argument that calls a function. pgx encodes arguments while the statement has the connection.
type onEncode func()

func (call onEncode) Value() (sqldriver.Value, error) {
	call()
	return "x", nil
}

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
			ctx, cancel := context.WithCancel(t.Context())
			var handler sync.WaitGroup
			handler.Go(func() {
				defer cancel()
				_, _ = tx.ExecContext(t.Context(), "select $1::text, pg_sleep(60)", onEncode(cancel))
			})
			<-ctx.Done()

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
