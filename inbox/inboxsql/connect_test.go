package inboxsql_test

import (
	"context"
	"database/sql"
	"errors"
	"net"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/ackafter/ackafter/inbox/inboxsql"
)

func TestConnectTimeoutEndsAnUnansweredLogin(t *testing.T) {
	t.Parallel()
	silent, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	connector, err := mysql.MySQLDriver{}.OpenConnector("app@tcp(" + silent.Addr().String() + ")/shop")
	if err != nil {
		t.Fatal(err)
	}
	db := sql.OpenDB(inboxsql.WithConnectTimeout(connector, 50*time.Millisecond))
	defer db.Close()
	if err := db.PingContext(t.Context()); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Ping: %v", err)
	}
}
