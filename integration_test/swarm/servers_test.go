package swarm

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"fmt"
	"net"
	"regexp"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"

	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

var servers = []struct {
	name string
	open func(t *testing.T, seed uint64) backend
}{
	{"pgx", onPGX},
	{"stdlib", onStdlib},
	{"pq", onPQ},
	{"PgBouncer", behindPgBouncer},
	{"MariaDB", func(t *testing.T, seed uint64) backend { return onMySQL(t, seed, mysqltest.MariaDB) }},
	{"MySQL", func(t *testing.T, seed uint64) backend {
		testenv.FullOnly(t)
		return onMySQL(t, seed, mysqltest.MySQL84)
	}},
}

// postgresAddress returns a new schema. On Citus it has distributed tables.
func postgresAddress(t *testing.T) string { return pgtest.Schema(t, pgtest.Server(t)).Address(t) }

func postgres(t *testing.T) func(link) *pgxpool.Config {
	address := postgresAddress(t)
	return func(l link) *pgxpool.Config {
		config := must(pgxpool.ParseConfig(address))
		config.MaxConns = poolSize
		config.ConnConfig.RuntimeParams["deadlock_timeout"] = "100ms" // It is scaled like HandlerTimeout.
		config.ConnConfig.DialFunc = l.dial
		return config
	}
}

func onPGX(t *testing.T, _ uint64) backend {
	config := postgres(t)
	return newBackend(t, stdlib.GetConnector(*config(healthy).ConnConfig), func(l link) pool[pgx.Tx] {
		db := must(pgxpool.NewWithConfig(t.Context(), config(l)))
		return pool[pgx.Tx]{
			store: must(inboxpgx.New(db)),
			exec: func(ctx context.Context, tx pgx.Tx, statement string) error {
				_, err := tx.Exec(ctx, statement)
				return err
			},
			queue:    queueWithArgs,
			transact: func(ctx context.Context, work func(pgx.Tx) error) error { return pgx.BeginFunc(ctx, db, work) },
			close:    db.Close,
		}
	})
}

func isolationOf(seed uint64) *inboxsql.Config {
	levels := []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead}
	return &inboxsql.Config{Isolation: levels[seed%2]}
}

func onStdlib(t *testing.T, seed uint64) backend {
	config := postgres(t)
	return sqlBackend(t, isolationOf(seed), func(l link) sqldriver.Connector { return stdlib.GetConnector(*config(l).ConnConfig) })
}

func onPQ(t *testing.T, seed uint64) backend {
	testenv.FullOnly(t)
	return throughPQ(t, seed, postgresAddress(t)+"&deadlock_timeout=100ms")
}

func behindPgBouncer(t *testing.T, seed uint64) backend {
	testenv.FullOnly(t)
	db := pgtest.Database(t, pgtest.URL(t, pgtest.Postgres), pgtest.URL(t, pgtest.PgBouncer))
	return throughPQ(t, seed, db.Address(t)+"&binary_parameters=yes")
}

func throughPQ(t *testing.T, seed uint64, address string) backend {
	return sqlBackend(t, isolationOf(seed), func(l link) sqldriver.Connector {
		connector := must(pq.NewConnector(address))
		connector.Dialer(pqDialer{link: l})
		return connector
	})
}

// pqDialer needs only DialContext, which lib/pq prefers.
type pqDialer struct {
	pq.Dialer
	link
}

func (d pqDialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return d.dial(ctx, network, address)
}

func onMySQL(t *testing.T, seed uint64, variable string) backend {
	dsn := mysqltest.Empty(t, testenv.Server(t, variable))
	b := sqlBackend(t, isolationOf(seed), func(l link) sqldriver.Connector {
		config := mysqltest.Parse(t, dsn)
		config.DialFunc = l.dial
		config.InterpolateParams = seed%4 < 2
		config.Logger = &mysql.NopLogger{}
		return must(mysql.NewConnector(config))
	})
	b.copySyntax = mysqlCopies
	return b
}

func (l link) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if l.breaks() {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(l.alive, func() { conn.Close() })
	return &socket{Conn: conn, link: l}, nil
}

// socket can break after a write, so that the response is lost.
type socket struct {
	net.Conn
	link
	writes atomic.Int32
}

func (s *socket) Write(b []byte) (int, error) {
	n, err := s.Conn.Write(b)
	loggedIn := s.writes.Add(1) > 2 // MySQL blocks a host after many broken logins.
	if loggedIn && s.breaks() {
		s.Close()
	}
	return n, err
}

var numberInSQL = regexp.MustCompile(`\b\d+\b`)

// queueWithArgs turns the numbers of a statement into arguments, without which Queue would run it at once.
func queueWithArgs(ctx context.Context, tx pgx.Tx, statement string) error {
	var args []any
	statement = numberInSQL.ReplaceAllStringFunc(statement, func(number string) string {
		args = append(args, must(strconv.Atoi(number)))
		return fmt.Sprintf("$%d::bigint", len(args))
	})
	return inboxpgx.Queue(ctx, tx, statement, args...)
}
