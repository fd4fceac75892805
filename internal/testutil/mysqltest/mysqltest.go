// Package mysqltest gives each test a database of its own on MySQL or MariaDB.
package mysqltest

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/ackafter/ackafter/internal/schema/migrate"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// The variables with the DSNs of the servers.
const (
	MariaDB = "ACKAFTER_TEST_MARIADB"
	MySQL80 = "ACKAFTER_TEST_MYSQL80"
	MySQL84 = "ACKAFTER_TEST_MYSQL84"
	MySQL96 = "ACKAFTER_TEST_MYSQL96"
)

// Each runs a parallel subtest with the DSN of MariaDB and, if [testenv.Full] is true, of the newest and the oldest MySQL.
func Each(t *testing.T, test func(t *testing.T, server string)) {
	t.Helper()
	for _, variable := range []string{MariaDB, MySQL96, MySQL80}[:testenv.Size(1, 3)] {
		t.Run(strings.ToLower(strings.TrimPrefix(variable, "ACKAFTER_TEST_")), func(t *testing.T) {
			t.Parallel()
			test(t, testenv.Server(t, variable))
		})
	}
}

// Server returns the DSN for a test that runs on one server: MySQL 8.4 if [testenv.Full] is true, and otherwise
// MariaDB.
func Server(tb testing.TB) string {
	tb.Helper()
	if testenv.Full() {
		return testenv.Server(tb, MySQL84)
	}
	return testenv.Server(tb, MariaDB)
}

// Empty creates a database that is dropped after the test, and returns its DSN.
func Empty(tb testing.TB, server string) string {
	tb.Helper()
	return createDatabase(tb, tb, server)
}

// createDatabase creates a database that is dropped when the test owner ends, and returns its DSN.
func createDatabase(tb, owner testing.TB, server string) string {
	tb.Helper()
	cfg := Parse(tb, server)
	cfg.DBName = "t_" + strings.ToLower(rand.Text()[:12])
	admin := Open(owner, server)
	admin.SetMaxIdleConns(0)
	Exec(tb, admin, "create database "+cfg.DBName+" character set utf8mb4")
	owner.Cleanup(func() { Exec(owner, admin, "drop database "+cfg.DBName) })
	return cfg.FormatDSN()
}

// Migrated creates a database with the inbox tables that is dropped after the test, and returns its DSN.
func Migrated(tb testing.TB, server string) string {
	tb.Helper()
	dsn := Empty(tb, server)
	migrateUp(tb, Open(tb, dsn))
	return dsn
}

func migrateUp(tb testing.TB, db *sql.DB) {
	tb.Helper()
	if _, err := (migrate.Database{Connect: migrate.FromDB(db), Dialect: migrate.MySQL{}}).Up(tb.Context()); err != nil {
		tb.Fatal(err)
	}
}

// AsUser returns dsn for a new user who may only read and write the rows of its database, and call its procedures.
func AsUser(tb testing.TB, dsn string) string {
	tb.Helper()
	cfg := Parse(tb, dsn)
	admin := Open(tb, dsn)
	cfg.User = cfg.DBName
	cfg.Passwd = "secret"
	Exec(tb, admin, "create user "+cfg.User+" identified by 'secret'", "grant select, insert, update, delete, execute on "+cfg.DBName+".* to "+cfg.User)
	tb.Cleanup(func() { Exec(tb, admin, "drop user "+cfg.User) })
	return cfg.FormatDSN()
}

// At returns dsn with another host and port.
func At(tb testing.TB, dsn, address string) string {
	tb.Helper()
	cfg := Parse(tb, dsn)
	cfg.Addr = address
	return cfg.FormatDSN()
}

// Parse parses a DSN.
func Parse(tb testing.TB, dsn string) *mysql.Config {
	tb.Helper()
	cfg, err := mysql.ParseDSN(dsn)
	if err != nil {
		tb.Fatal(err)
	}
	return cfg
}

// Open returns a pool that is closed after the test.
func Open(tb testing.TB, dsn string) *sql.DB {
	tb.Helper()
	cfg := Parse(tb, dsn)
	cfg.Logger = &mysql.NopLogger{}
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		tb.Fatal(err)
	}
	db := sql.OpenDB(connector)
	tb.Cleanup(func() { _ = db.Close() })
	return db
}

// Isolation returns an inboxsql.Config.Isolation with which a consumer starts on db, which may be of any database.
func Isolation(db *sql.DB) sql.IsolationLevel {
	if _, isMySQL := db.Driver().(*mysql.MySQLDriver); isMySQL {
		return sql.LevelReadCommitted
	}
	return sql.LevelDefault
}

// Exec runs statements, also during the test's cleanup.
func Exec(tb testing.TB, db *sql.DB, statements ...string) {
	tb.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), time.Minute)
	defer cancel()
	for _, statement := range statements {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			tb.Fatalf("%s: %v", statement, err)
		}
	}
}

// Series returns the table series for a FROM clause. Its column n counts from 1 to rows.
func Series(rows int) string {
	return fmt.Sprintf(`(select cast(n as signed) as n from json_table(concat('[0', repeat(',0', %d), ']'), '$[*]' columns (n for ordinality)) as j) as series`, rows-1)
}
