package database_test

import (
	"cmp"
	"context"
	"database/sql"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/keyfunc"
)

const costQuery = "select $1::text"

// cost is what the inbox sends on a connection between two handlers. A text of several statements counts as one.
type cost struct{ roundTrips, statements int }

// costTracer collects the cost before each costQuery.
type costTracer struct {
	mu    sync.Mutex
	since map[*pgx.Conn]cost
	costs []cost
	own   atomic.Int64 // all round trips of the inbox, with those in which pgx prepares a statement
}

func (c *costTracer) note(conn *pgx.Conn, statements int, isHandler bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !isHandler {
		c.own.Add(1)
	}
	was := c.since[conn]
	if c.since[conn] = (cost{was.roundTrips + 1, was.statements + statements}); isHandler {
		c.costs, c.since[conn] = append(c.costs, was), cost{}
	}
}

func (c *costTracer) TraceQueryStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	c.note(conn, 1, data.SQL == costQuery)
	return ctx
}

func (c *costTracer) TraceBatchStart(ctx context.Context, conn *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	c.note(conn, data.Batch.Len(), false)
	return ctx
}

func (c *costTracer) TracePrepareStart(ctx context.Context, _ *pgx.Conn, data pgx.TracePrepareStartData) context.Context {
	if data.SQL != costQuery {
		c.own.Add(1)
	}
	return ctx
}

func (*costTracer) TracePrepareEnd(context.Context, *pgx.Conn, pgx.TracePrepareEndData) {}

func (*costTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (*costTracer) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}

func (*costTracer) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}

// The median message of a backlog costs what docs/performance.md says.
func TestCostOfAMessage(t *testing.T) {
	t.Parallel()
	const messages = 200
	onPgx := func(t *testing.T, pool *pgxpool.Pool) {
		store, err := inboxpgx.New(pool)
		if err != nil {
			t.Fatal(err)
		}
		storeKind[pgx.Tx]{}.consume(t, pool, store, messages, inbox.Config{}, func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
			_, err := tx.Exec(ctx, costQuery, m.MessageKey)
			return err
		})
	}
	onSQL := func(cfg *inboxsql.Config, open func(*pgxpool.Pool) *sql.DB) func(*testing.T, *pgxpool.Pool) {
		return func(t *testing.T, pool *pgxpool.Pool) {
			db := open(pool)
			defer func() { _ = db.Close() }()
			store, err := inboxsql.NewWithConfig(db, cfg)
			if err != nil {
				t.Fatal(err)
			}
			storeKind[*sql.Tx]{}.consume(t, pool, store, messages, inbox.Config{}, func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
				_, err := tx.ExecContext(ctx, costQuery, m.MessageKey)
				return err
			})
		}
	}
	ownPool := func(pool *pgxpool.Pool) *sql.DB {
		db := stdlib.OpenDB(*pool.Config().ConnConfig)
		db.SetMaxIdleConns(100) // Once a pool has closed an idle connection, the store chains only while another one is idle.
		return db
	}
	defaultPool := func(pool *pgxpool.Pool) *sql.DB { return stdlib.OpenDB(*pool.Config().ConnConfig) }
	for name, test := range map[string]struct {
		consume func(*testing.T, *pgxpool.Pool)
		want    []cost // any of these
	}{
		"inboxpgx":               {onPgx, []cost{{1, 5}}},
		"inboxsql":               {onSQL(nil, ownPool), []cost{{1, 1}}},
		"inboxsql, NoChaining":   {onSQL(&inboxsql.Config{NoChaining: true}, ownPool), []cost{{4, 4}}},
		"inboxsql on a pgx pool": {onSQL(nil, func(pool *pgxpool.Pool) *sql.DB { return stdlib.OpenDBFromPool(pool) }), []cost{{2, 2}}},
		// Whether a connection is idle, and so whether the store chains, depends on the workers' timing.
		"inboxsql on the default pool":             {onSQL(nil, defaultPool), []cost{{1, 1}, {2, 2}}},
		"inboxsql on the default pool, NoChaining": {onSQL(&inboxsql.Config{NoChaining: true}, defaultPool), []cost{{4, 4}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tracer := &costTracer{since: map[*pgx.Conn]cost{}}
			test.consume(t, pgtest.Schema(t, servers.Postgres(t)).Pool(t, func(c *pgxpool.Config) { c.MaxConns, c.ConnConfig.Tracer = 12, tracer }))
			// A connection's first COMMIT takes one more statement, so both counts decide the order.
			slices.SortFunc(tracer.costs, func(a, b cost) int { return cmp.Or(a.roundTrips-b.roundTrips, a.statements-b.statements) })
			if got := tracer.costs[messages/2]; !slices.Contains(test.want, got) {
				t.Errorf("a message costs %+v, want %+v", got, test.want)
			}
		})
	}
}

// By default database/sql keeps two idle connections. A burst opens the others anew, and statements have to be
// prepared on each: three by the store, or with NoChaining two by pgx. The query that identifies the server is prepared and run.
func TestCostOfABurst(t *testing.T) {
	t.Parallel()
	const burst, reopened, identify = 16, 14, 2
	for name, test := range map[string]struct { //nolint:paralleltest // Each takes many of the server's connections.
		cfg      inboxsql.Config
		keepsAll bool
		atMost   int64
	}{
		"enough idle connections":  {keepsAll: true, atMost: 2 * burst},
		"default pool":             {atMost: 2*burst + (3+identify)*reopened},
		"default pool, NoChaining": {cfg: inboxsql.Config{NoChaining: true}, atMost: 4*burst + (2+identify)*reopened},
	} {
		t.Run(name, func(t *testing.T) {
			tracer := &costTracer{since: map[*pgx.Conn]cost{}}
			config := kit.OrFatal(pgx.ParseConfig(pgtest.Schema(t, servers.Postgres(t)).Address(t)))(t)
			config.Tracer = tracer
			db := stdlib.OpenDB(*config)
			t.Cleanup(func() { _ = db.Close() })
			if test.keepsAll {
				db.SetMaxIdleConns(burst)
			}
			allRun := map[string]func(){} // by body
			handler := func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
				allRun[string(m.Body)]()
				_, err := tx.ExecContext(ctx, costQuery, m.MessageKey)
				return err
			}
			store := kit.OrFatal(inboxsql.NewWithConfig(db, &test.cfg))(t)
			consumer := kit.OrFatal(inbox.New(store, "burst", keyfunc.JSON("id"), handler, &inbox.Config{Logger: kit.Discard}))(t)
			var costs []int64
			for messages := range slices.Chunk(numberedMessages(3*burst), burst) {
				var arrived, calls sync.WaitGroup
				arrived.Add(burst)
				for _, m := range messages {
					allRun[string(m.Body)] = sync.OnceFunc(func() {
						arrived.Done()
						arrived.Wait()
					})
				}
				for _, m := range messages {
					calls.Go(func() {
						if _, err := consumer.Process(t.Context(), m); err != nil {
							t.Error(err)
							allRun[string(m.Body)]()
						}
					})
				}
				calls.Wait()
				costs = append(costs, tracer.own.Swap(0))
			}
			t.Logf("round trips of each burst: %v", costs)
			if got := slices.Min(costs); got > test.atMost { // The first also registers the consumer.
				t.Errorf("a burst takes %d round trips, want at most %d", got, test.atMost)
			}
		})
	}
}
