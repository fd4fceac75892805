package inboxsql_test

import (
	"bytes"
	"context"
	"database/sql"
	"net"
	"sync"
	"testing"

	"github.com/go-sql-driver/mysql"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
)

// Another event reuses an expired key right after the preview, and raises the horizon. The store has to read that horizon
// for the duplicate of the first event.
func TestMySQLKeyReusedAfterThePreview(t *testing.T) {
	t.Parallel()
	onMySQL(t, "", func(r *mysqlRig) {
		first := placedClaim("k")
		first.Fingerprint = []byte("first")
		first.CheckHorizon = true
		reuse := placedClaim("k")
		reuse.Fingerprint = []byte("reuse")
		reuse.Position = broker.At(8)
		r.handleClaim(first)
		r.exec("update inbox set expires_at = processed_at")

		db := r.openWithRollbackHook(sync.OnceFunc(func() { r.handleClaim(reuse) }))
		b, err := newStoreAt(r, db, sql.LevelRepeatableRead).Begin(r.Context(), []driver.Claim{first}, keepingOrder)
		r.must(err)
		defer b.Abort()
		if e := b.Entries()[0]; e.Outcome != inbox.Conflict || e.Behind == nil {
			r.Errorf("outcome %q, behind %v; want a conflict behind the horizon", e.Outcome, e.Behind)
		}
	})
}

// openWithRollbackHook opens a pool whose connections call hook between a rollback and their next request.
func (r *mysqlRig) openWithRollbackHook(hook func()) *sql.DB {
	r.Helper()
	config := mysqltest.Parse(r, r.dsn)
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &rollbackHookConn{Conn: conn, hook: hook}, nil
	}
	connector, err := mysql.NewConnector(config)
	r.must(err)
	db := sql.OpenDB(connector)
	r.Cleanup(func() { r.must(db.Close()) })
	return db
}

type rollbackHookConn struct {
	net.Conn
	hook       func()
	rolledBack bool
}

func (c *rollbackHookConn) Write(request []byte) (int, error) {
	if c.rolledBack {
		c.hook()
	}
	c.rolledBack = bytes.HasSuffix(request, []byte("rollback"))
	return c.Conn.Write(request)
}
