package database_test

import (
	"context"
	"database/sql"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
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
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

// grantedDatabase has the tables, and a role with privileges on them and none on the server.
type grantedDatabase struct {
	t       *testing.T
	owner   *pgxpool.Pool
	role    string
	address string // for the role
}

func newGrantedDatabase(t *testing.T, address string) *grantedDatabase {
	name := servers.Name(t)
	d := &grantedDatabase{t: t, owner: kit.OpenPool(t, address), role: "r" + strings.ToLower(name[max(len(name)-40, 0):])}
	d.exec("create role {role} login; grant select, insert, update, delete on all tables in schema public to {role}")
	t.Cleanup(func() { d.exec("drop owned by {role}; drop role {role}") })
	forRole := kit.OrFatal(url.Parse(address))(t)
	forRole.User = url.User(d.role)
	d.address = forRole.String()
	return d
}

func (d *grantedDatabase) exec(statements string) {
	d.t.Helper()
	if _, err := d.owner.Exec(context.WithoutCancel(d.t.Context()), strings.ReplaceAll(statements, "{role}", d.role)); err != nil {
		d.t.Fatal(err)
	}
}

// openPool connects as the role.
func (d *grantedDatabase) openPool() *pgxpool.Pool {
	pool := kit.OrFatal(pgxpool.New(d.t.Context(), d.address))(d.t)
	d.t.Cleanup(pool.Close)
	return pool
}

// check returns the findings of `ackafter check` for the role that have one of the codes.
func (d *grantedDatabase) check(codes ...string) []inbox.Finding {
	d.t.Helper()
	db := kit.OrFatal(sql.Open("pgx", d.address))(d.t)
	defer db.Close()
	admin := kit.OrFatal(operations.New(kit.OrFatal(inboxsql.New(db))(d.t), db, nil))(d.t)
	found := kit.OrFatal(admin.Findings(d.t.Context(), driver.AdviceRequest{}))(d.t)
	return slices.DeleteFunc(found, func(f inbox.Finding) bool { return !slices.Contains(codes, f.Code) })
}

// watchedPart is a running consumer or relay.
type watchedPart struct {
	inbox.HealthReporter
	log       kit.LogBuffer
	published atomic.Int64
}

func (p *watchedPart) Publish(_ context.Context, messages ...*broker.Message) error {
	p.published.Add(int64(len(messages)))
	return nil
}

func (p *watchedPart) warnings() string { return strings.Join(p.Health().Warnings(), "\n") }

func (p *watchedPart) start(t *testing.T, run func(context.Context) error) *watchedPart {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := run(ctx); err != nil {
			t.Errorf("Run = %v", err)
		}
	})
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	kit.Eventually(t, time.Minute, "it is ready", func() bool { return p.Health().Ready() })
	return p
}

// startRelay uses inboxpgx, and startConsumer uses inboxsql.
func (d *grantedDatabase) startRelay() *watchedPart {
	p := new(watchedPart)
	store := kit.OrFatal(inboxpgx.New(d.openPool()))(d.t)
	box := kit.OrFatal(outbox.New(store, &outbox.Config{Logger: slog.New(slog.NewTextHandler(&p.log, nil))}))(d.t)
	p.HealthReporter = box
	return p.start(d.t, func(ctx context.Context) error { return box.Run(ctx, map[string]broker.Publisher{"orders": p}) })
}

func (d *grantedDatabase) startConsumer(accept ...string) *watchedPart {
	p := new(watchedPart)
	store := kit.OrFatal(inboxsql.New(kit.OpenDatabase(d.t, "pgx", d.address)))(d.t)
	nothing := func(context.Context, *sql.Tx, *inbox.Message) error { return nil }
	cfg := &inbox.Config{Logger: slog.New(slog.NewTextHandler(&p.log, nil)), AcceptFindings: accept}
	consumer := kit.OrFatal(inbox.New(store, "billing", keyfunc.JSON("id"), nothing, cfg))(d.t)
	p.HealthReporter = consumer
	return p.start(d.t, func(ctx context.Context) error { return consumer.Run(ctx, memory.New("orders", nil).Source()) })
}
