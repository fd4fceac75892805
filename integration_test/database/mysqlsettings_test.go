package database_test

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
)

func TestCheckOfMySQLSettings(t *testing.T) {
	t.Parallel()
	dsn, program := mysqltest.Migrated(t, servers.OwnMySQL(t).Address), kit.Build(t, "cmd/ackafter")
	db := mysqltest.Open(t, dsn)
	kit.MustRun(t, program, "check", "--strict", "--database", dsn)
	for name, value := range map[string]string{
		"innodb_flush_log_at_trx_commit": "2", "sync_binlog": "0", "binlog_format": "statement", "read_only": "on",
		"unique_checks": "off", "innodb_deadlock_detect": "off", "max_allowed_packet": "1048576",
	} {
		mysqltest.Exec(t, db, "set global "+name+" = "+value)
		out, err := exec.CommandContext(t.Context(), program, "check", "--strict", "--json", "--database", dsn).Output()
		if err == nil || !strings.Contains(string(out), `"code": "`+name+`"`) {
			t.Errorf("%s = %s: %v\n%s", name, value, err, out)
		}
		mysqltest.Exec(t, db, "set global "+name+" = default")
	}
}
