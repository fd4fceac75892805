package bench

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"github.com/riverqueue/river/riverdriver/riverdatabasesql"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"

	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
)

const (
	atOnce       = 4 // transactions
	everydayPool = 2 * atOnce

	largeKeys        = 1_000_000
	largeDeadLetters = 20_000
)

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

type everydayDriver struct {
	name         string
	isMySQL      bool
	writes       writes
	handlerTurns int // the round trips of a statement with arguments
	newShop      func(tb testing.TB, server string) shop
	open         func(testing.TB, shop, dialFunc) anyService
}

var everydayDrivers = []everydayDriver{
	{name: "inboxpgx", handlerTurns: 1, newShop: postgresShop, open: openPgx},
	{name: "stdlib", handlerTurns: 1, newShop: postgresShop, open: openStdlib},
	{name: "pq", handlerTurns: 2, newShop: postgresShop, open: openPQ},
	{name: "MySQL", handlerTurns: 1, newShop: mysqlShop, open: openMySQL, isMySQL: true},
}

// inboxpgx sends the last write of these handlers with COMMIT.
var (
	queuedOnPgx = everydayDriver{name: "queued", writes: queuedInsert, newShop: postgresShop, open: openPgx}
	outboxOnPgx = everydayDriver{name: "outbox", writes: withOutbox, handlerTurns: 1, newShop: postgresShop, open: openPgx}
)

// serve returns the driver's service on a shop.
func (d everydayDriver) serve(tb testing.TB, s shop, dial dialFunc) anyService {
	service := d.open(tb, s, dial)
	service.setWrites(d.writes)
	return service
}

var behindPgBouncer = everydayDriver{name: "PgBouncer", handlerTurns: 1, newShop: pooledShop, open: openPgx}

// shop is a database with the inbox, the hand-written table of keys, and bookings.
type shop struct {
	address                 string
	book, claim, saveResult string // SQL
	bookings                func() int
	cpu                     func() time.Duration // of the server
	grow                    func()               // adds largeKeys and largeDeadLetters
}

func postgresShop(tb testing.TB, server string) shop {
	ctx := tb.Context()
	d, err := makeDatabase(ctx, server, "ackafter_bench_"+randomName())
	require(tb, err)
	tb.Cleanup(func() { d.drop(ctx) })
	_, err = d.admin.Exec(ctx, `alter table processed_messages add result bytea;
create table sent_events (id bigint generated always as identity primary key, destination text, message_id text, body bytea, created_at timestamptz default now())`)
	require(tb, err)
	return shop{
		address: d.url, book: insertBooking, claim: insertKey,
		saveResult: "update processed_messages set result = $1 where consumer = $2 and message_key = $3",
		bookings: func() (n int) {
			require(tb, d.admin.QueryRow(ctx, "select count(*) from bookings").Scan(&n))
			return n
		},
		cpu: func() time.Duration {
			cpu, err := d.serverCPU(ctx)
			require(tb, err)
			return cpu
		},
		grow: func() {
			_, err := d.admin.Exec(ctx, fmt.Sprintf(`insert into inbox (consumer, message_key, expires_at)
select '%[1]s', md5(n::text), now() + interval '1 day' from generate_series(1, %[2]d) as n order by 2;
insert into inbox_parked (consumer, message_key, fingerprint, lane, state, reason)
select '%[1]s', md5((-n)::text), '', md5(n::text)::bytea, 'dead', 'permanent' from generate_series(1, %[3]d) as n`, consumerName, largeKeys, largeDeadLetters))
			require(tb, err)
			require(tb, d.settle(ctx))
		},
	}
}

// pooledShop is a postgresShop behind a PgBouncer of its own. Unless that keeps prepared statements, pgx has the setting of docs/poolers.md.
func pooledShop(tb testing.TB, server string) shop {
	s := postgresShop(tb, server)
	direct, err := url.Parse(s.address)
	require(tb, err)
	address := servers.OwnPgBouncer(tb, direct.Port()).Address
	if os.Getenv("ACKAFTER_PGBOUNCER_PREPARED") == "" {
		address += "&default_query_exec_mode=exec"
	}
	pooled, err := url.Parse(address)
	require(tb, err)
	pooled.Path = direct.Path
	s.address = pooled.String()
	return s
}

func mysqlShop(tb testing.TB, server string) shop {
	dsn := mysqltest.Migrated(tb, server)
	db := mysqltest.Open(tb, dsn+"?sql_log_bin=0")
	mysqltest.Exec(tb, db, "create table bookings (id bigint auto_increment primary key, order_id text, event_type text, amount bigint, customer bigint)",
		"create table handled (consumer varbinary(200), message_key varbinary(512), result blob, handled_at timestamp default now(), primary key (consumer, message_key))")
	var pidFile string
	require(tb, db.QueryRowContext(tb.Context(), "select @@pid_file").Scan(&pidFile))
	pid, _ := os.ReadFile(pidFile) // A remote server shows no CPU time.
	return shop{
		address:    dsn,
		book:       "insert into bookings (order_id, event_type, amount, customer) values (?, ?, ?, ?)",
		claim:      "insert into handled (consumer, message_key) values (?, ?)",
		saveResult: "update handled set result = ? where consumer = ? and message_key = ?",
		bookings: func() (n int) {
			require(tb, db.QueryRowContext(tb.Context(), "select count(*) from bookings").Scan(&n))
			return n
		},
		cpu: func() time.Duration {
			_, cpu := readProcess(strings.TrimSpace(string(pid)))
			return cpu
		},
		grow: func() {
			mysqltest.Exec(tb, db, fmt.Sprintf(`insert into inbox (consumer, message_key, processed_at, expires_at) select '%s', md5(n), 0, %d from %s order by 2`,
				consumerName, time.Now().Add(24*time.Hour).UnixMicro(), mysqltest.Series(largeKeys)),
				fmt.Sprintf(`insert ignore into inbox_parked (consumer, message_key, lane, state, reason, parked_at, updated_at) select '%s', md5(-n), md5(n), 'dead', 'permanent', %d, %[2]d from %s`,
					consumerName, time.Now().UnixMicro(), mysqltest.Series(largeDeadLetters)))
		},
	}
}

func openPgx(tb testing.TB, s shop, dial dialFunc) anyService {
	config, err := pgxpool.ParseConfig(s.address)
	require(tb, err)
	config.MaxConns = everydayPool
	config.ConnConfig.DialFunc = dial
	pool, err := pgxpool.NewWithConfig(tb.Context(), config)
	require(tb, err)
	tb.Cleanup(pool.Close)
	store, err := inboxpgx.New(pool)
	require(tb, err)
	return &service[pgx.Tx]{
		shop: s, store: store, river: newRiverQueue[pgx.Tx](riverpgxv5.New(pool)), callers: atOnce, queue: inboxpgx.Queue,
		transact: func(ctx context.Context, fn func(pgx.Tx) error) error { return pgx.BeginFunc(ctx, pool, fn) },
		exec: func(ctx context.Context, tx pgx.Tx, query string, args ...any) error {
			_, err := tx.Exec(ctx, query, args...)
			return err
		},
	}
}

func openStdlib(tb testing.TB, s shop, dial dialFunc) anyService {
	config, err := pgx.ParseConfig(s.address)
	require(tb, err)
	config.DialFunc = dial
	return sqlService(tb, s, stdlib.OpenDB(*config), nil)
}

type pqDialer dialFunc

func (d pqDialer) Dial(network, address string) (net.Conn, error) {
	return d.DialTimeout(network, address, databaseTimeout)
}

func (d pqDialer) DialTimeout(network, address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return d(ctx, network, address)
}

func openPQ(tb testing.TB, s shop, dial dialFunc) anyService {
	connector, err := pq.NewConnector(s.address)
	require(tb, err)
	connector.Dialer(pqDialer(dial))
	return sqlService(tb, s, sql.OpenDB(connector), nil)
}

func openMySQL(tb testing.TB, s shop, dial dialFunc) anyService {
	config := mysqltest.Parse(tb, s.address)
	config.DialFunc = dial
	config.InterpolateParams = true
	connector, err := mysql.NewConnector(config)
	require(tb, err)
	return sqlService(tb, s, sql.OpenDB(connector), &inboxsql.Config{Isolation: sql.LevelRepeatableRead})
}

func sqlService(tb testing.TB, s shop, db *sql.DB, config *inboxsql.Config) anyService {
	tb.Cleanup(func() { _ = db.Close() })
	db.SetMaxOpenConns(everydayPool)
	db.SetMaxIdleConns(everydayPool)
	store, err := inboxsql.NewWithConfig(db, config)
	require(tb, err)
	return &service[*sql.Tx]{
		shop: s, store: store, river: newRiverQueue[*sql.Tx](riverdatabasesql.New(db)), callers: atOnce,
		transact: func(ctx context.Context, fn func(*sql.Tx) error) error {
			tx, err := db.BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			defer func() { _ = tx.Rollback() }()
			if err := fn(tx); err != nil {
				return err
			}
			return tx.Commit()
		},
		exec: func(ctx context.Context, tx *sql.Tx, query string, args ...any) error {
			_, err := tx.ExecContext(ctx, query, args...)
			return err
		},
	}
}
