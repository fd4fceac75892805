package differential_test

import (
	"cmp"
	"database/sql"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"
	_ "github.com/lib/pq"
	_ "github.com/uptrace/bun/driver/pgdriver"
	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

func TestMain(m *testing.M) {
	testenv.SetParallel(6)
	m.Run()
}

const (
	readCommitted  = sql.LevelReadCommitted
	repeatableRead = sql.LevelRepeatableRead
	serializable   = sql.LevelSerializable
)

// target is a database, a store and an isolation level.
type target struct {
	name    string
	dialect inboxsql.Dialect
	server  string // the variable with its address
	driver  string // of database/sql; default: the dialect's name, or pgx
	pgx     bool   // the store is inboxpgx
	level   sql.IsolationLevel
	quick   sql.IsolationLevel // the level that the quick tier runs, if any

	dsn   string // gives connections the level
	admin *sql.DB
}

func onPostgres(d *target) bool { return d.dialect == inboxsql.PostgreSQL }
func onMySQL(d *target) bool    { return d.dialect == inboxsql.MySQL }
func onServer(d *target) bool   { return d.dialect != inboxsql.SQLite }
func onSQLTx(d *target) bool    { return !d.pgx }

// survivesErrors reports whether a plain transaction goes on after a failed statement.
func survivesErrors(d *target) bool { return !onPostgres(d) }

// onEachTarget runs a parallel test on a new database of each target.
func onEachTarget(t *testing.T, test func(t *testing.T, d *target)) {
	t.Helper()
	for _, d := range []target{
		{name: "mariadb", dialect: inboxsql.MySQL, server: mysqltest.MariaDB, quick: repeatableRead},
		{name: "mysql96", dialect: inboxsql.MySQL, server: mysqltest.MySQL96},
		{name: "mysql80", dialect: inboxsql.MySQL, server: mysqltest.MySQL80},
		{name: "inboxpgx", dialect: inboxsql.PostgreSQL, server: pgtest.Postgres, pgx: true, quick: readCommitted},
		{name: "postgres", dialect: inboxsql.PostgreSQL, server: pgtest.Postgres},
		{name: "pq", dialect: inboxsql.PostgreSQL, server: pgtest.Postgres, driver: "postgres", quick: readCommitted},
		{name: "pgdriver", dialect: inboxsql.PostgreSQL, server: pgtest.Postgres, driver: "pg"},
		{name: "sqlite", dialect: inboxsql.SQLite, quick: serializable},
	} {
		for _, level := range []sql.IsolationLevel{readCommitted, repeatableRead, serializable} {
			exists := onServer(&d) || level == serializable
			if d.driver != "" { // The level makes no difference to a driver.
				exists = level == readCommitted
			}
			inTier := testenv.Full() || level == d.quick
			if !exists || !inTier {
				continue
			}
			atLevel := d
			atLevel.level = level
			t.Run(d.name+" "+level.String(), func(t *testing.T) {
				t.Parallel()
				atLevel.create(t)
				test(t, &atLevel)
			})
		}
	}
}

func (d *target) create(t *testing.T) {
	t.Helper()
	level := strings.ToLower(d.level.String())
	id := "serial primary key"
	switch d.dialect {
	case inboxsql.PostgreSQL:
		d.dsn = pgtest.Schema(t, pgtest.URL(t, d.server)).Address(t) + "&deadlock_timeout=20ms&default_transaction_isolation=" + url.PathEscape(level)
	case inboxsql.MySQL:
		variable := "transaction_isolation"
		if d.server == mysqltest.MariaDB {
			variable = "tx_isolation"
		}
		d.dsn = mysqltest.Empty(t, testenv.Server(t, d.server)) + "?" + variable + "=%27" + strings.ReplaceAll(level, " ", "-") + "%27"
		id = "bigint auto_increment primary key"
	default:
		d.dsn = inboxsql.SQLiteDSN(filepath.Join(t.TempDir(), "hotel.db"))
		id = "integer primary key"
	}
	d.admin = d.openDB(t)
	must(t, d.newSQLStore(t, d.admin).Migrate(t.Context()))
	mysqltest.Exec(t, d.admin,
		"create table rooms (id integer primary key, balance integer not null check (balance >= 0))",
		"create table bookings (id "+id+", room integer not null)",
		"create index bookings_by_room on bookings (room)",
		"create table guests (id integer primary key, room integer, foreign key (room) references rooms (id))",
		"create table charges (id "+id+", order_id varchar(20) unique, amount bigint, parent_id bigint)",
		"create table handled (n integer not null)")
	if onMySQL(d) {
		mysqltest.Exec(t, d.admin, `create procedure deposit_even(r int, n int) begin
  if n % 2 = 1 then signal sqlstate '45000' set mysql_errno = 5001; end if;
  update rooms set balance = balance + 1 where id = r; end`)
	}
}

func (d *target) openDB(t *testing.T) *sql.DB {
	t.Helper()
	driver := string(d.dialect)
	if onPostgres(d) {
		driver = cmp.Or(d.driver, "pgx")
	}
	db, err := sql.Open(driver, d.dsn)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	db.SetMaxOpenConns(poolSize)
	db.SetMaxIdleConns(poolSize)
	return db
}

// newSQLStore leaves the level to the connection, except where the guide says to set it.
func (d *target) newSQLStore(t *testing.T, db *sql.DB) *inboxsql.Store {
	t.Helper()
	var cfg inboxsql.Config
	if onMySQL(d) && d.level == repeatableRead {
		cfg.Isolation = repeatableRead
	}
	store, err := inboxsql.NewWithConfig(db, &cfg)
	must(t, err)
	return store
}

// reset leaves two rooms, and no other rows.
func (d *target) reset(t *testing.T) {
	t.Helper()
	for _, table := range []string{"guests", "rooms", "bookings", "charges", "handled", "inbox", "inbox_parked"} {
		mysqltest.Exec(t, d.admin, "delete from "+table)
	}
	mysqltest.Exec(t, d.admin, "insert into rooms values (0, 0), (1, 0)")
}

// rows sums up the tables. No correct handler makes it depend on the order of the messages.
type rows struct{ balance, bookings, guests, charges int }

// read also returns the number of committed runs, and of their messages.
func (d *target) read(t *testing.T) (r rows, runs, messages int) {
	t.Helper()
	must(t, d.admin.QueryRowContext(t.Context(), `select (select sum(balance) from rooms), (select count(*) from bookings),
  (select count(*) from guests), (select count(*) from charges), count(*), count(distinct n) from handled`).
		Scan(&r.balance, &r.bookings, &r.guests, &r.charges, &runs, &messages))
	return r, runs, messages
}

// stateQuery returns the query for what the next user of a connection would inherit.
func (d *target) stateQuery() string {
	switch d.dialect {
	case inboxsql.PostgreSQL:
		return `select concat_ws(' ', current_user, nullif(current_setting('hotel.room', true), ''), txid_current_if_assigned(),
  (select string_agg(name || '=' || setting, ' ') from pg_settings where source = 'session' and setting <> reset_val and name !~ '^transaction_'),
  current_setting('transaction_isolation'), (select count(*) from pg_cursors where name <> ''),
  (select count(*) from pg_locks where pid = pg_backend_pid() and locktype = 'advisory'), to_regclass('pg_temp.scratch'))`
	case inboxsql.MySQL:
		return `select concat_ws(' ', release_all_locks(), @room, @@autocommit, @@completion_type, @@foreign_key_checks, @@wait_timeout,
  @@lock_wait_timeout, @@innodb_lock_wait_timeout, @@sql_mode, /*!80000 @@transaction_isolation */ /*M! @@tx_isolation, @@in_transaction */)`
	default:
		return `select concat_ws(' ', (select * from pragma_busy_timeout), (select * from pragma_foreign_keys),
  (select * from pragma_defer_foreign_keys), (select count(*) from sqlite_temp_master))`
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
