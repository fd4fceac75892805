package migrate

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	"github.com/ackafter/ackafter/internal/schema/ownership"
	"github.com/ackafter/ackafter/migrations"
)

var (
	mysqlTables    = sync.OnceValue(func() ownership.Tables { return ownership.Read(ownership.MySQL, migrations.MySQL()) })
	postgresTables = sync.OnceValue(func() ownership.Tables { return ownership.Read(ownership.Postgres, migrations.Postgres()) })
	sqliteTables   = sync.OnceValue(func() ownership.Tables { return ownership.Read(ownership.SQLite, migrations.SQLite()) })
)

func (MySQL) tables() ownership.Tables    { return mysqlTables() }
func (Postgres) tables() ownership.Tables { return postgresTables() }
func (SQLite) tables() ownership.Tables   { return sqliteTables() }

// ForeignTableQuery selects the name of a table that the first migration would have created, but did not; or an
// empty text. Without its guard, that file accepts such a table.
func (MySQL) ForeignTableQuery() string {
	first := Database{Dialect: MySQL{}}.firstVersion()
	return orEmpty(mysqlTables().Up(first, first))
}

func orEmpty(query string) string { return "select coalesce(name, '') from (" + query + ") g" }

// tables returns all that Up and Down write to.
func (d Database) tables() ownership.Tables {
	return d.Dialect.tables().With(migrations.GooseTable, "id", "version_id", "is_applied", "tstamp")
}

// CheckDown returns the error with which Down would reject tables of a version. It changes nothing.
func (d Database) CheckDown(ctx context.Context, version int) error {
	return d.transact(ctx, false, func(c Conn) error { return d.checkDown(ctx, c, version) })
}

func (d Database) checkDown(ctx context.Context, c Conn, version int) error {
	return d.refuseForeign(ctx, c, d.tables().Down(cmp.Or(version, migrations.Version)))
}

// refuseForeign returns an error if a query of package ownership finds a table.
func (d Database) refuseForeign(ctx context.Context, c Conn, query string) error {
	var name string
	if err := c.Scan(ctx, orEmpty(query), &name); err != nil {
		return fmt.Errorf("look for other tables with the inbox's names: %w", err)
	}
	if name != "" {
		return fmt.Errorf("table %s%s", name, d.Dialect.tables().Refusal())
	}
	return nil
}
