package database_test

import (
	"context"
	"database/sql"
	"errors"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

func TestCheckFindsAShortSemisynchronousTimeout(t *testing.T) {
	t.Parallel()
	dsn, program := mysqltest.Migrated(t, servers.OwnMariaDB(t).Address), kit.Build(t, "cmd/ackafter")
	admin := mysqltest.Open(t, dsn)
	for _, step := range []struct {
		setting string
		warns   bool
	}{{"enabled = on", true}, {"timeout = 18446744073709551615", false}, {"timeout = 3600000", false}, {"timeout = 3599999", true}, {"enabled = off", false}} {
		mysqltest.Exec(t, admin, "set global rpl_semi_sync_master_"+step.setting)
		out, err := exec.CommandContext(t.Context(), program, "check", "--json", "--database", dsn).Output()
		if err != nil || strings.Contains(string(out), `"code": "semisync_timeout"`) != step.warns {
			t.Errorf("%s: %v\n%s", step.setting, err, out)
		}
	}
}

// The primary waits for a replica that it does not have. Neither the message nor its duplicate may count as done.
func TestNoAckBeforeTheSemisynchronousReplica(t *testing.T) {
	t.Parallel()
	dsn := mysqltest.Migrated(t, servers.OwnMariaDB(t).Address)
	admin := mysqltest.Open(t, dsn)
	mysqltest.Exec(t, admin, "create table effects (id text)", "set global rpl_semi_sync_master_timeout = 3600000")
	store := kit.OrFatal(inboxsql.NewWithConfig(mysqltest.Open(t, dsn), &inboxsql.Config{Isolation: sql.LevelRepeatableRead, Timeout: 3 * time.Second}))(t)
	consumer := kit.OrFatal(inbox.New(store, "billing", keyfunc.MessageID(), func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		_, err := tx.ExecContext(ctx, "insert into effects values (?)", m.ID)
		return err
	}, &inbox.Config{Logger: testenv.Logger(t)}))(t)
	kit.OrFatal(consumer.Process(t.Context(), &broker.Message{ID: "registers the consumer"}))(t)

	for _, waitPoint := range []string{"AFTER_SYNC", "AFTER_COMMIT"} {
		m := &broker.Message{ID: waitPoint}
		mysqltest.Exec(t, admin, "set global rpl_semi_sync_master_wait_point = "+waitPoint, "set global rpl_semi_sync_master_enabled = on")
		if result, err := consumer.Process(t.Context(), m); !errors.Is(err, inbox.ErrCommitUnknown) {
			t.Errorf("%s: outcome %q, %v", waitPoint, result.Outcome, err)
		}
		mysqltest.Exec(t, admin, "set global rpl_semi_sync_master_enabled = off")
		kit.OrFatal(consumer.Process(t.Context(), m))(t)
		var effects int
		if err := admin.QueryRowContext(t.Context(), "select count(*) from effects where id = ?", m.ID).Scan(&effects); err != nil || effects != 1 {
			t.Errorf("%s: %d effects, %v", waitPoint, effects, err)
		}
	}
}
