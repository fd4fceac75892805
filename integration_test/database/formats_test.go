package database_test

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/outbox"
)

// pgx gets results as text in its mode exec, and then depends on the database's output formats. Either the relay
// publishes and there is no finding, or both the relay's log and a finding name the setting.
func TestOutputFormats(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for setting, value := range map[string]string{"DateStyle": "SQL, DMY", "bytea_output": "escape"} {
		for name, c := range map[string]struct {
			parameters string
			works      bool
		}{
			"binary":      {works: true},
			"text":        {parameters: "&default_query_exec_mode=exec"},
			"text as ISO": {parameters: "&default_query_exec_mode=exec&datestyle=ISO", works: setting == "DateStyle"},
		} {
			t.Run(setting+"/"+name, func(t *testing.T) {
				t.Parallel()
				address := servers.Postgres(t)
				pool := kit.OpenPool(t, address)
				database := strings.TrimPrefix(kit.OrFatal(url.Parse(address))(t).Path, "/")
				kit.OrFatal(pool.Exec(t.Context(), fmt.Sprintf("alter database %s set %s = '%s'", database, setting, value)))(t)
				address += c.parameters

				native := kit.OrFatal(pgxpool.New(t.Context(), address))(t)
				defer native.Close()
				tx := kit.OrFatal(native.Begin(t.Context()))(t)
				defer func() { _ = tx.Rollback(t.Context()) }()
				wantFormatHandled(t, kit.OrFatal(inboxpgx.New(native))(t), tx, func() error { return tx.Commit(t.Context()) }, setting, c.works)

				db := kit.OpenDatabase(t, "pgx", address)
				sqlTx := kit.OrFatal(db.BeginTx(t.Context(), nil))(t)
				wantFormatHandled[*sql.Tx](t, kit.OrFatal(inboxsql.New(db))(t), sqlTx, sqlTx.Commit, setting, c.works)
			})
		}
	}
}

func wantFormatHandled[Tx any](t *testing.T, store inbox.Store[Tx], tx Tx, commit func() error, setting string, works bool) {
	t.Helper()
	var log kit.LogBuffer
	box := kit.OrFatal(outbox.New[Tx](store, &outbox.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}))(t)
	if err := box.Add(t.Context(), tx, outbox.Message{Destination: "events", Body: []byte("paid")}); err != nil {
		t.Fatal(err)
	}
	if err := commit(); err != nil {
		t.Fatal(err)
	}
	found, err := store.Advise(t.Context(), driver.AdviceRequest{})
	named := slices.ContainsFunc(found, func(f inbox.Finding) bool { return f.Code == "output_format" && f.Setting == setting })
	if err != nil || named == works {
		t.Errorf("%T finds %+v: %v", store, found, err)
	}
	events := memory.New("events", nil)
	ctx, stop := context.WithCancel(t.Context())
	var relay sync.WaitGroup
	defer relay.Wait()
	defer stop()
	relay.Go(func() { _ = box.Run(ctx, map[string]broker.Publisher{"events": events.Publisher()}) })
	kit.Eventually(t, time.Minute, fmt.Sprintf("the relay on %T publishes, or names the setting", store), func() bool {
		if works {
			return slices.ContainsFunc(box.Health().Outbox, func(d inbox.OutboxHealth) bool { return d.Published > 0 })
		}
		return strings.Contains(log.String(), setting)
	})
}
