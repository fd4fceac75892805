package plans_test

import (
	"context"
	"database/sql"
	"maps"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

// textCounter is a tracer that counts statements by their text.
type textCounter struct {
	mu     sync.Mutex
	counts map[string]int
}

func (c *textCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.counts[data.SQL]++
	return ctx
}

func (*textCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (c *textCounter) snapshot() map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.counts)
}

// awaitCounts returns the statements so far, when the relay has counted its backlog n times.
func (c *textCounter) awaitCounts(t *testing.T, n int) (counts map[string]int) {
	t.Helper()
	kit.Eventually(t, patience, "the relay counts its backlog", func() bool {
		counts = c.snapshot()
		for text, times := range counts {
			if strings.Contains(text, "group by destination") {
				return times >= n
			}
		}
		return false
	})
	return counts
}

func openCounted(t *testing.T) (*database, *textCounter) {
	db := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres))
	counter := &textCounter{counts: map[string]int{}}
	pool := db.Pool(t, func(c *pgxpool.Config) { c.ConnConfig.Tracer = counter })
	d := &database{admin: stdlib.OpenDBFromPool(pool), words: postgresWords, series: postgresSeries}
	t.Cleanup(func() { _ = d.admin.Close() })
	return d, counter
}

// TestStaleStatistics sees only the statements of its workload. So compare those with what an idle service repeats.
func TestWorkloadHasEveryPeriodicQuery(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	d, inWorkload := openCounted(t)
	d.grow(t, "early", 1)
	(&workload[*sql.Tx]{T: t, store: kit.OrFatal(inboxsql.New(d.admin))(t), check: func() {}}).run(d)

	d, inService := openCounted(t)
	store := kit.OrFatal(inboxsql.New(d.admin))(t)
	publisher := memory.New("published", nil).Publisher()
	cfg := &inbox.Config{Logger: quiet, Parking: inbox.Parking{CopyDead: publisher}}
	c := kit.OrFatal(inbox.New(store, consumer, keyfunc.JSON("id"), func(context.Context, *sql.Tx, *inbox.Message) error { return nil }, cfg))(t)
	box := kit.OrFatal(outbox.New(store, &outbox.Config{Logger: quiet}))(t)
	background(t, func(ctx context.Context) error { return c.Run(ctx, memory.New("orders", nil).Source()) })
	background(t, func(ctx context.Context) error {
		return box.Run(ctx, map[string]broker.Publisher{destination: publisher})
	})
	atStart := inService.awaitCounts(t, 2)
	later := inService.awaitCounts(t, 3)

	usesGrowingTable := regexp.MustCompile(`(from|join|update|into) (` + strings.Join(growingTables, "|") + `)\b`)
	tested := inWorkload.snapshot()
	periodic := 0
	for text, times := range later {
		if times == atStart[text] || !usesGrowingTable.MatchString(text) {
			continue
		}
		periodic++
		if tested[text] == 0 {
			t.Errorf("the workload lacks: %s", text)
		}
	}
	if periodic == 0 {
		t.Error("the service has repeated no statement")
	}
}
