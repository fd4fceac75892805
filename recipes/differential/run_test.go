package differential_test

import (
	"context"
	"database/sql"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// run is what a handler gets: message n, and either sql and db or pgx.
type run struct {
	ctx context.Context
	d   *target
	n   int

	db  *sql.DB
	sql *sql.Tx
	pgx pgx.Tx

	queues    bool // exec uses inboxpgx.Queue
	committed bool // by the handler
}

func (r *run) room() int { return r.n / callers }

func (r *run) expand(query string) string {
	return strings.NewReplacer(":n", strconv.Itoa(r.n), ":room", strconv.Itoa(r.room())).Replace(query)
}

// think stands for work between two statements, during which other handlers run.
const think = "(think)"

// exec runs statements until one fails.
func (r *run) exec(statements ...string) error {
	for _, statement := range statements {
		if statement == think {
			retry.Sleep(r.ctx, 3*time.Millisecond)
		} else if err := r.send(statement); err != nil {
			return err
		}
	}
	return nil
}

// isWrite matches a write whose values can be parameters, without which Queue would run it at once.
var isWrite = regexp.MustCompile(`^(insert|update|delete) [^']*$`)

func (r *run) send(statement string) error {
	switch {
	case !r.queues:
		_, err := r.affected(statement)
		return err
	case isWrite.MatchString(statement):
		named := strings.NewReplacer(":n", "@n::int", ":room", "@room::int").Replace(statement)
		return inboxpgx.Queue(r.ctx, r.pgx, named, pgx.NamedArgs{"n": r.n, "room": r.room()})
	}
	return inboxpgx.Queue(r.ctx, r.pgx, r.expand(statement))
}

// cleanUp is exec for a deferred statement.
func (r *run) cleanUp(statement string) { _ = r.exec(statement) }

func (r *run) affected(statement string) (int64, error) {
	if r.pgx != nil {
		tag, err := r.pgx.Exec(r.ctx, r.expand(statement))
		return tag.RowsAffected(), err
	}
	result, err := r.sql.ExecContext(r.ctx, r.expand(statement))
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func (r *run) number(query string) (n int, err error) {
	if r.pgx != nil {
		err = r.pgx.QueryRow(r.ctx, r.expand(query)).Scan(&n)
	} else {
		err = r.sql.QueryRowContext(r.ctx, r.expand(query)).Scan(&n)
	}
	return n, err
}

// violatesConstraint reports whether err is about a key, a check or a NULL.
func violatesConstraint(err error) bool {
	const sqliteConstraint, mysqlCheck = 19, 3819
	code, _ := sqlstate.SQLiteCode(err)
	number, _ := sqlstate.MySQL(err)
	return strings.HasPrefix(sqlstate.Equivalent(err), "23") || code&0xff == sqliteConstraint || number == mysqlCheck
}

func isLocked(err error) bool { return sqlstate.Equivalent(err) == "55P03" }
