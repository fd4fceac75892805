package inboxsql_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/internal/testutil/windowcases"
)

func (r *mysqlRig) windowCases() *windowcases.Cases[*sql.Tx] {
	return &windowcases.Cases[*sql.Tx]{
		Store: r.store,
		Write: func(ctx context.Context, tx *sql.Tx, entry string) error {
			_, err := tx.ExecContext(ctx, "insert into effects values (?)", entry)
			return err
		},
		Count: func(ctx context.Context, entry string) (n int, err error) {
			err = r.root.QueryRowContext(ctx, "select count(*) from effects where k = ?", entry).Scan(&n)
			return n, err
		},
		Exec: func(ctx context.Context, query string) error {
			_, err := r.root.ExecContext(ctx, query)
			return err
		},
	}
}

func TestMySQLRetryConflict(t *testing.T) {
	t.Parallel()
	onMySQL(t, "", func(r *mysqlRig) { r.windowCases().RetryConflict(r.T) })
}

func TestMySQLRetryConflictDuringKeyChange(t *testing.T) {
	t.Parallel()
	onMySQL(t, "", func(r *mysqlRig) { r.windowCases().RetryConflictDuringKeyChange(r.T) })
}

func TestMySQLRetryUncheckedConflictDuringKeyChange(t *testing.T) {
	t.Parallel()
	onMySQL(t, "", func(r *mysqlRig) { r.windowCases().RetryUncheckedConflictDuringKeyChange(r.T) })
}

func TestMySQLRedriveConflict(t *testing.T) {
	t.Parallel()
	onMySQL(t, "", func(r *mysqlRig) { r.windowCases().RedriveConflict(r.T) })
}

func TestMySQLWaitingMessages(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead} {
		t.Run(level.String(), func(t *testing.T) {
			t.Parallel()
			windowcases.Waiting(t, func(t *testing.T, run func(*testing.T, *windowcases.Cases[*sql.Tx])) {
				onMySQL(t, "", func(r *mysqlRig) {
					r.store = newStoreAt(r, r.db, level)
					run(r.T, r.windowCases())
				})
			})
		})
	}
}
