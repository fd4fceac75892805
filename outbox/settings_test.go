package outbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/outbox"
)

func TestAddUnderAHandlersSettings(t *testing.T) {
	t.Parallel()
	t.Run("pgx", func(t *testing.T) {
		t.Parallel()
		testSettings(t, func(t *testing.T) handlerStore[pgx.Tx] {
			store, err := inboxpgx.New(postgres(t).Pool(t, nil))
			noError(t, err)
			return store
		}, func(ctx context.Context, tx pgx.Tx, query string) (text string, err error) {
			err = tx.QueryRow(ctx, query).Scan(&text)
			return text, err
		})
	})
	t.Run("sql", func(t *testing.T) {
		t.Parallel()
		testSettings(t, func(t *testing.T) handlerStore[*sql.Tx] {
			db := stdlib.OpenDBFromPool(postgres(t).Pool(t, nil))
			t.Cleanup(func() { _ = db.Close() })
			store, err := inboxsql.New(db)
			noError(t, err)
			return store
		}, func(ctx context.Context, tx *sql.Tx, query string) (text string, err error) {
			err = tx.QueryRowContext(ctx, query).Scan(&text)
			return text, err
		})
	})
}

func testSettings[Tx any](t *testing.T, newStore func(*testing.T) handlerStore[Tx], ask func(context.Context, Tx, string) (string, error)) {
	// The role pg_monitor always exists, and has no privilege on the tables.
	const (
		change = `select set_config('session_authorization', 'pg_monitor', true) || set_config('role', 'pg_read_all_stats', true) ||
  set_config('search_path', 'nowhere', true) || set_config('lock_timeout', '20s', true) || set_config('statement_timeout', '20s', true)`
		show = `select concat_ws(' ', session_user, current_user, current_setting('search_path'), current_setting('statement_timeout'))`
	)
	for name, deliver := range deliveries[Tx]() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store, runs := newStore(t), 0
			box, err := outbox.New[Tx](store, nil)
			noError(t, err)
			deliver(t, store, func(ctx context.Context, tx Tx) error {
				_, err := ask(ctx, tx, change)
				for i := 0; i < 2 && err == nil; i++ {
					err = box.Add(ctx, tx, order("A1", "1"), order("A1", "2"))
				}
				if got, _ := ask(ctx, tx, show); err != nil || got != "pg_monitor pg_read_all_stats nowhere 20s" {
					t.Errorf("Add returned %v and left the settings %q", err, got)
				}
				if runs++; runs == 1 {
					return fmt.Errorf("run %d fails", runs)
				}
				return nil
			})
			if rows, err := store.ListOutbox(t.Context(), driver.OutboxFilter{}, 10); err != nil || len(rows) != 4 {
				t.Errorf("%d rows, %v", len(rows), err)
			}
		})
	}
}
