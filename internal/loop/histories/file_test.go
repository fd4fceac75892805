package histories

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"modernc.org/sqlite"

	"github.com/ackafter/ackafter/inbox/inboxsql"
)

// The store reads the time only through unixepoch, so this gives SQLite the clock of the synctest bubble.
var sqliteDriver = func() sqldriver.Driver {
	sqlite.MustRegisterScalarFunction("unixepoch", 1, func(*sqlite.FunctionContext, []sqldriver.Value) (sqldriver.Value, error) {
		return float64(time.Now().UnixMilli()) / 1000, nil
	})
	db := must(sql.Open("sqlite", ""))
	check(db.Close())
	return db.Driver()
}()

// file is a SQLite database whose connections and parsed statements outlive a bubble.
type file struct {
	dsn  string
	mu   sync.Mutex
	idle []*conn
}

// fastDir returns a folder in memory if the system has one, because the store insists on synchronous commits.
func fastDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "histories") //nolint:usetesting // t.TempDir is on disk.
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { check(os.RemoveAll(dir)) })
	return dir
}

func newFile(t *testing.T) *file {
	dsn := inboxsql.SQLiteDSN(filepath.Join(fastDir(t), "db"))
	// SQLite would wait for a lock in real time. conn.prepared waits in the bubble's.
	f := &file{dsn: strings.Replace(dsn, "busy_timeout(5000)", "busy_timeout(0)", 1)}
	t.Cleanup(func() {
		for _, c := range f.idle {
			for _, st := range c.cache {
				check(st.Close())
			}
			check(c.Conn.Close())
		}
	})
	f.simulate(t, func(p *process) {
		check(p.store.Migrate(p.ctx))
		must(p.db.ExecContext(p.ctx, "create table effects (event text)"))
	})
	return f
}

func (*file) Driver() sqldriver.Driver { return sqliteDriver }

func (f *file) Connect(context.Context) (sqldriver.Conn, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if n := len(f.idle); n > 0 {
		c := f.idle[n-1]
		f.idle = f.idle[:n-1]
		return c, nil
	}
	raw, err := sqliteDriver.Open(f.dsn)
	return &conn{Conn: raw, file: f, cache: map[string]sqldriver.Stmt{}}, err
}

// conn caches its statements, and returns to its file when it is closed.
type conn struct {
	sqldriver.Conn
	file  *file
	cache map[string]sqldriver.Stmt
}

// SQLite parses a statement again for each value of a bare parameter in LIMIT.
var boundLimit = regexp.MustCompile(`limit [?$]\d+`)

func (c *conn) prepared(query string, call func(sqldriver.Stmt) error) (err error) {
	const busy = 5
	if c.cache[query] == nil {
		if c.cache[query], err = c.Prepare(boundLimit.ReplaceAllString(query, "$0 + 0")); err != nil {
			delete(c.cache, query)
			return err
		}
	}
	for range 5000 {
		err = call(c.cache[query])
		if e, ok := errors.AsType[*sqlite.Error](err); !ok || e.Code()&0xff != busy {
			break
		}
		advance(time.Millisecond)
	}
	return err
}

func (c *conn) ExecContext(ctx context.Context, query string, args []sqldriver.NamedValue) (result sqldriver.Result, err error) {
	if strings.HasPrefix(query, "pragma busy_timeout =") {
		return sqldriver.ResultNoRows, nil
	}
	err = c.prepared(query, func(st sqldriver.Stmt) (err error) {
		result, err = st.(sqldriver.StmtExecContext).ExecContext(context.WithoutCancel(ctx), args)
		return err
	})
	return result, err
}

func (c *conn) QueryContext(ctx context.Context, query string, args []sqldriver.NamedValue) (rows sqldriver.Rows, err error) {
	err = c.prepared(query, func(st sqldriver.Stmt) (err error) {
		rows, err = st.(sqldriver.StmtQueryContext).QueryContext(context.WithoutCancel(ctx), args)
		return err
	})
	return rows, err
}

func (c *conn) BeginTx(ctx context.Context, o sqldriver.TxOptions) (sqldriver.Tx, error) {
	if o.ReadOnly {
		return c, c.send(ctx, "begin")
	}
	return c, c.send(ctx, "begin immediate")
}

func (c *conn) Commit() error   { return c.send(context.Background(), "commit") }
func (c *conn) Rollback() error { return c.send(context.Background(), "rollback") }

func (c *conn) send(ctx context.Context, query string) error {
	_, err := c.ExecContext(ctx, query, nil)
	return err
}

func (c *conn) Close() error {
	_ = c.Rollback()
	c.file.mu.Lock()
	defer c.file.mu.Unlock()
	c.file.idle = append(c.file.idle, c)
	return nil
}
