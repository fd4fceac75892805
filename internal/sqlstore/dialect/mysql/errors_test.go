package mysql

import (
	"context"
	"database/sql"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
)

// These errors may or may not end the transaction, and no statement causes that reliably. So the test ends it itself.
func TestRolledBackAsksTheServer(t *testing.T) {
	t.Parallel()
	mysqltest.Each(t, func(t *testing.T, server string) {
		db := mysqltest.Open(t, mysqltest.Empty(t, server)+"?autocommit=0")
		db.SetMaxOpenConns(1)
		send := func(ctx context.Context, query string) (sql.Result, error) { return db.ExecContext(ctx, query) }
		mysqltest.Exec(t, db, "create table effects (n integer)")
		const autoIncrementFailed = 1467
		for _, number := range []uint16{errLockWait, autoIncrementFailed} {
			var handler tx
			cause := &mysqldriver.MySQLError{Number: number}
			mysqltest.Exec(t, db, "insert into effects values (1)")
			if err := handler.RolledBack(t.Context(), send, cause); err != nil || handler.Recoverable("insert", cause) {
				t.Errorf("%d in an open transaction: %v, or a handler may ignore it", number, err)
			}
			mysqltest.Exec(t, db, "rollback")
			if err := handler.RolledBack(t.Context(), send, cause); handler.Classify(err) != driver.ClassContention {
				t.Errorf("%d after a rollback: %v", number, err)
			}
		}
	})
}

func TestReadOnlyInnoDBIsAFinding(t *testing.T) {
	t.Parallel()
	found := server{"innodb_read_only": "ON", "read_only": "OFF", "max_allowed_packet": "67108864"}.judge(0, driver.AdviceRequest{})
	if len(found) != 1 || found[0].Code != "innodb_read_only" || found[0].Severity != driver.SeverityError {
		t.Errorf("findings %+v", found)
	}
}
