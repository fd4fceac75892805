package migrations_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/migrations"
)

// Migration 11 alters inbox_schema, which every starting process reads, while a backup has locked it as pg_dump does.
func TestMigrationDuringABackup(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	db := pgtest.Empty(t, pgtest.URL(t, pgtest.Postgres))
	conn := open(t, "pgx", db.Address(t))
	execAll(t, conn, script(t, migrations.Postgres(), "000*.up.sql", false))
	execAll(t, conn, script(t, migrations.Postgres(), "0010_*.up.sql", false))
	backup, err := conn.BeginTx(t.Context(), nil)
	if err == nil {
		_, err = backup.ExecContext(t.Context(), "lock table inbox_schema in access share mode")
	}
	if err != nil {
		t.Fatal(err)
	}
	instance := func() store { return must[*inboxpgx.Store](t)(inboxpgx.New(db.Pool(t, nil))) }

	brief, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if err := instance().Migrate(brief); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "has locked a table") {
		t.Errorf("a migration that runs out of time returns %v", err)
	}

	migrated := make(chan error, 1)
	migrator := instance()
	go func() { migrated <- migrator.Migrate(t.Context()) }()
	starting, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	const waiting = "select pid from pg_locks where relation = 'inbox_schema'::regclass and not granted"
	for len(column(t, conn, waiting)) == 0 && starting.Err() == nil {
		<-time.After(10 * time.Millisecond)
	}
	if err := instance().Check(starting); !errors.Is(err, inbox.ErrSchemaVersion) {
		t.Errorf("a process cannot read the version while the migration waits: %v", err)
	}
	if err := errors.Join(backup.Rollback(), <-migrated); err != nil {
		t.Fatal(err)
	}
	checkUp(t, conn, postgresTables(t, conn))
}
