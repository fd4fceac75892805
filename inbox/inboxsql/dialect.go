package inboxsql

import (
	"database/sql"

	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect/registry"
)

// Dialect names a kind of database.
type Dialect string

// The dialects.
const (
	// SQLite is SQLite 3.42 or newer; the driver is modernc.org/sqlite.
	SQLite Dialect = "sqlite"
	// PostgreSQL is PostgreSQL 15 or newer; the driver is
	// github.com/jackc/pgx/v5/stdlib, github.com/lib/pq or
	// github.com/uptrace/bun/driver/pgdriver.
	PostgreSQL Dialect = "postgres"
	// MySQL is MySQL 8.0 or 8.4, or MariaDB 10.11, with InnoDB; the driver is
	// github.com/go-sql-driver/mysql.
	MySQL Dialect = "mysql"
)

func (c *Config) dialectOf(db *sql.DB) (d dialect.Dialect, err error) {
	name := string(c.Dialect)
	if name == "" {
		if name, err = registry.Detect(db); err != nil {
			return nil, err
		}
	}
	return registry.New(name, dialect.Options{Schema: c.Schema, Isolation: c.Isolation, NoChaining: c.NoChaining})
}
