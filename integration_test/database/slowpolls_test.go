package database_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

const (
	// slowStatement is long enough for the longest rest, even on a busy machine.
	slowStatement = 300 * time.Millisecond
	// longRest lies between the polls' usual intervals and the longest rest.
	longRest = 1900 * time.Millisecond
)

// pollTexts has a part of each poll's SQL.
var pollTexts = map[string]string{
	"outbox":    "order by o.retry_at limit 1) is not null",
	"scan":      "order by o.id limit $2",
	"scheduled": "order by o.due_at, o.id limit 1) is not null",
	"parked":    "select 'next' as kind",
	"held":      "p.token is null and p.lease_until >",
	"copies":    "p.copy_at is not null",
}

// pollTracer delays statements, and notes the rests between those of each poll.
type pollTracer struct {
	mu     sync.Mutex
	isSlow func(poll string) bool // the poll is "" for other statements
	ended  map[string]time.Time
	rests  map[string][]time.Duration
}

func (p *pollTracer) send(sql string) {
	var poll string
	for name, text := range pollTexts {
		if strings.Contains(sql, text) {
			poll = name
		}
	}
	p.mu.Lock()
	var delay time.Duration
	if p.isSlow(poll) {
		delay = slowStatement
	}
	if ended, hasRun := p.ended[poll]; hasRun {
		p.rests[poll] = append(p.rests[poll], time.Since(ended))
	}
	p.ended[poll] = time.Now().Add(delay)
	p.mu.Unlock()
	<-time.After(delay)
}

func (p *pollTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	p.send(data.SQL)
	return ctx
}

func (p *pollTracer) TraceBatchStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceBatchStartData) context.Context {
	var all strings.Builder
	for _, query := range data.Batch.QueuedQueries {
		all.WriteString(query.SQL)
	}
	p.send(all.String())
	return ctx
}

func (*pollTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (*pollTracer) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*pollTracer) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

func (p *pollTracer) slowDown(isSlow func(poll string) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isSlow = isSlow
	clear(p.rests)
}

// awaitRests waits until n rests in a row of each poll are long, or short.
func (p *pollTracer) awaitRests(t *testing.T, n int, long bool, polls ...string) {
	t.Helper()
	for _, poll := range polls {
		kit.Eventually(t, time.Minute, fmt.Sprintf("the rests of the poll %q are long: %t", poll, long), func() bool {
			p.mu.Lock()
			defer p.mu.Unlock()
			inARow := 0
			for _, rest := range p.rests[poll] {
				if inARow++; rest >= longRest != long {
					inARow = 0
				}
				if inARow == n {
					return true
				}
			}
			return false
		})
	}
}

// heldLane makes every poll of the outbox lead to a scan.
const heldLane = `insert into inbox_outbox (destination, lane, message_id, created_at, attempts, retry_at)
values ('orders', 1, 'refused', now(), 1, now() + interval '1 day'), ('orders', 1, 'behind', now(), 0, null)`

// waitingLane makes the consumer send polls of its own. Without it, the search that a process's consumers share replaces
// them, as it does here for the copies.
const waitingLane = `insert into inbox_parked (consumer, message_key, lane, state, reason, next_attempt_at)
values ('billing', 'failed', 'A', 'retry', 'failed', now() + interval '1 day'), ('billing', 'behind', 'A', 'waiting', 'lane', 'infinity')`

func startPolls(t *testing.T) *pollTracer {
	tracer := &pollTracer{isSlow: func(string) bool { return false }, ended: map[string]time.Time{}, rests: map[string][]time.Duration{}}
	pool := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres)).Pool(t, func(c *pgxpool.Config) {
		c.ConnConfig.Tracer = tracer
		c.MaxConns = 16
	})
	for _, statement := range []string{heldLane, waitingLane} {
		kit.OrFatal(pool.Exec(t.Context(), statement))(t)
	}
	store := kit.OrFatal(inboxpgx.New(pool))(t)
	quiet := slog.New(slog.DiscardHandler)
	const interval = 100 * time.Millisecond
	box := kit.OrFatal(outbox.New(store, &outbox.Config{Logger: quiet, PollInterval: interval}))(t)
	relay := &watchedPart{HealthReporter: box}
	relay.start(t, func(ctx context.Context) error { return box.Run(ctx, map[string]broker.Publisher{"orders": relay}) })
	nothing := func(context.Context, pgx.Tx, *inbox.Message) error { return nil }
	cfg := &inbox.Config{Logger: quiet, Parking: inbox.Parking{Poll: interval, CopyDead: relay}}
	consumer := kit.OrFatal(inbox.New(store, "billing", keyfunc.JSON("id"), nothing, cfg))(t)
	(&watchedPart{HealthReporter: consumer}).start(t, func(ctx context.Context) error { return consumer.Run(ctx, memory.New("orders", nil).Source()) })
	return tracer
}

func TestPollsRestWhileTheyAreExpensive(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	t.Run("expensive polls", func(t *testing.T) {
		t.Parallel()
		polls := []string{"outbox", "scheduled", "parked", "held", "copies"}
		tracer := startPolls(t)
		tracer.slowDown(func(poll string) bool { return poll != "" && poll != "scan" })
		tracer.awaitRests(t, 2, true, polls...)
		tracer.slowDown(func(string) bool { return false })
		tracer.awaitRests(t, 2, false, polls...)
	})
	t.Run("an expensive scan", func(t *testing.T) {
		t.Parallel()
		tracer := startPolls(t)
		tracer.slowDown(func(poll string) bool { return poll == "scan" })
		tracer.awaitRests(t, 2, true, "scan")
	})
	t.Run("a distant database", func(t *testing.T) {
		t.Parallel()
		tracer := startPolls(t)
		tracer.slowDown(func(string) bool { return true })
		tracer.awaitRests(t, 7, false, "outbox", "scan", "scheduled", "parked", "held", "copies")
	})
}
