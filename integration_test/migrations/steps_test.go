package migrations_test

import (
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"testing"

	"github.com/pressly/goose/v3"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/migrations"
)

func TestSQLiteStepByStep(t *testing.T) {
	t.Parallel()
	db := openSQLite(t, filepath.Join(t.TempDir(), "inbox.db"))
	stepByStep(t, db, goose.DialectSQLite3, migrations.SQLite(), "1700000000000000")
}

func TestPostgresStepByStep(t *testing.T) {
	t.Parallel()
	db, _ := openPostgres(t)
	stepByStep(t, db, goose.DialectPostgres, migrations.Postgres(), "'2023-11-14 22:13:20Z'")
}

// stepByStep has rows in the tables while their version changes. at is a time as
// the dialect writes it.
func stepByStep(t *testing.T, db *sql.DB, dialect goose.Dialect, files fs.FS, at string) {
	t.Helper()
	p := provider(t, db, dialect, files)
	if _, err := p.UpTo(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	insert := func(key, state string) {
		t.Helper()
		execAll(t, db, fmt.Appendf(nil, `insert into inbox_parked (consumer, message_key, state, reason, body, parked_at, updated_at)
			values ('billing', '%s', '%s', 'attempts exhausted', 'body', %s, %s)`, key, state, at, at))
	}
	want := func(query string, want ...string) {
		t.Helper()
		if got := column(t, db, query); !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", query, got, want)
		}
	}
	const states = "select message_key || ' ' || state from inbox_parked order by message_key"
	execAll(t, db, fmt.Appendf(nil, "insert into inbox (consumer, message_key, processed_at) values ('billing', 'done', %s)", at))
	insert("dead", "dead")
	insert("retry", "retry")
	for range 2 {
		if _, err := p.UpTo(t.Context(), 2); err != nil {
			t.Fatalf("from 1 to 2: %v", err)
		}
		want("select version from inbox_schema", "2")
		want("select message_key from inbox_parked where dead_at = parked_at", "dead")
		want("select message_key from inbox_parked where failure = '' order by message_key", "dead", "retry")
		insert("gone", "discarded")
		want(states, "dead dead", "gone discarded", "retry retry")
		if _, err := p.UpTo(t.Context(), 3); err != nil {
			t.Fatalf("from 2 to 3: %v", err)
		}
		want("select version from inbox_schema", "3")
		want("select message_key from inbox_parked where copy_at is not null or copied_at is not null")
		execAll(t, db, fmt.Appendf(nil, "update inbox_parked set copy_at = %s where message_key = 'dead'", at))
		if _, err := p.DownTo(t.Context(), 2); err != nil {
			t.Fatalf("from 3 to 2: %v", err)
		}
		want("select version from inbox_schema", "2")
		want(states, "dead dead", "gone discarded", "retry retry")
		if _, err := p.DownTo(t.Context(), 1); err != nil {
			t.Fatalf("from 2 to 1: %v", err)
		}
		want("select version from inbox_schema", "1")
		want(states, "dead dead", "gone dead", "retry retry")
		execAll(t, db, []byte("delete from inbox_parked where message_key = 'gone'"))
	}
	want("select message_key from inbox", "done")
	if _, err := p.UpTo(t.Context(), 3); err != nil {
		t.Fatal(err)
	}
	execAll(t, db, []byte("create index inbox_expiry on inbox (expires_at) where expires_at is not null")) // As an operator may before.
	execAll(t, db, fmt.Appendf(nil, "insert into inbox_horizons (consumer, source, position, updated_at) values ('billing', 'orders', 7, %s)", at))
	for range 2 {
		if _, err := p.UpTo(t.Context(), 4); err != nil {
			t.Fatalf("from 3 to 4: %v", err)
		}
		want("select count(*) from inbox_purges where marked_to is null and worker = ''", "1")
		execAll(t, db, fmt.Appendf(nil, "insert into inbox_marks (expires_at, upto) values (%s, %s)", at, at))
		if _, err := p.DownTo(t.Context(), 3); err != nil {
			t.Fatalf("from 4 to 3: %v", err)
		}
		want("select version from inbox_schema", "3")
		want("select consumer || ' ' || source || ' ' || position from inbox_horizons", "billing orders 7")
		want("select message_key from inbox", "done")
	}
	if _, err := p.UpTo(t.Context(), 4); err != nil {
		t.Fatal(err)
	}
	execAll(t, db, fmt.Appendf(nil, "insert into inbox_steps (consumer, message_key, step, status, started_at) values ('billing', 'done', 'reserve', 'done', %s)", at))
	for range 2 {
		if _, err := p.UpTo(t.Context(), 5); err != nil {
			t.Fatalf("from 4 to 5: %v", err)
		}
		want("select step from inbox_steps where kind = '' and error = '' and request is null", "reserve")
		if _, err := p.DownTo(t.Context(), 4); err != nil {
			t.Fatalf("from 5 to 4: %v", err)
		}
		want("select version from inbox_schema", "4")
		want("select step from inbox_steps", "reserve")
	}
	if _, err := p.DownTo(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	if _, err := db.ExecContext(t.Context(), "update inbox_parked set state = 'discarded'"); err == nil {
		t.Error("version 1 takes the state discarded")
	}
}

// Migration 8 leaves the column that the first release reads, and can be undone alone.
func TestOutboxMigrationIsAdditive(t *testing.T) {
	t.Parallel()
	onEveryStore(t, func(t *testing.T, d target) {
		p := provider(t, d.db, d.dialect, d.files)
		for range 2 {
			if _, err := p.UpTo(t.Context(), 8); err != nil {
				t.Fatal(err)
			}
			if got := column(t, d.db, "select version || ' ' || applied from inbox_schema"); !slices.Equal(got, []string{"7 8"}) {
				t.Errorf("version and applied: %q", got)
			}
			if _, err := p.DownTo(t.Context(), 7); err != nil {
				t.Fatal(err)
			}
			if err := d.instance().Check(t.Context()); !errors.Is(err, inbox.ErrSchemaVersion) || slices.Contains(d.tables(t, d.db), "inbox_outbox") {
				t.Errorf("back at version 7: %v, tables %q", err, d.tables(t, d.db))
			}
		}
	})
}

// So do migrations 9 and 10.
func TestLaterMigrationsAreAdditive(t *testing.T) {
	t.Parallel()
	onEveryStore(t, func(t *testing.T, d target) {
		p := provider(t, d.db, d.dialect, d.files)
		want := func(versions string, has bool) {
			t.Helper()
			got, tables := column(t, d.db, "select version || ' ' || applied from inbox_schema"), d.tables(t, d.db)
			if !slices.Equal(got, []string{versions}) || slices.Contains(tables, "inbox_pauses") != has || slices.Contains(tables, "inbox_scheduled") != has {
				t.Errorf("version and applied: %q, want %q; tables %q", got, versions, tables)
			}
		}
		if _, err := p.UpTo(t.Context(), 10); err != nil {
			t.Fatal(err)
		}
		want("7 10", true)
		if _, err := p.DownTo(t.Context(), 9); err != nil {
			t.Fatal(err)
		}
		want("7 9", true)
		if _, err := p.DownTo(t.Context(), 8); err != nil {
			t.Fatal(err)
		}
		want("7 8", false)
	})
}
