package inboxsql

import (
	"context"
	sqldriver "database/sql/driver"
	"io"
	"time"
)

// WithConnectTimeout returns a connector for sql.OpenDB that fails with the driver's error if connecting and logging in
// take longer than timeout. Zero or less means 5 s. It is safe for concurrent use.
//
// database/sql opens connections for waiting callers one at a time and without a deadline, so one unanswered login
// blocks the pool. PostgreSQL's drivers have connect_timeout for that. The timeout of the MySQL driver ends before the login.
func WithConnectTimeout(connector sqldriver.Connector, timeout time.Duration) sqldriver.Connector {
	if timeout <= 0 {
		timeout = 5 * time.Second
	}
	return timedConnector{connector, timeout}
}

type timedConnector struct {
	sqldriver.Connector
	timeout time.Duration
}

func (c timedConnector) Connect(ctx context.Context) (sqldriver.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	return c.Connector.Connect(ctx)
}

// Close is called by sql.DB.Close.
func (c timedConnector) Close() error {
	if closer, ok := c.Connector.(io.Closer); ok {
		return closer.Close()
	}
	return nil
}
