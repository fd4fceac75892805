package pacing_test

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/keyfunc"
)

// patience limits a pass.
const patience = 2 * time.Minute

// sqsAckDelay is the default of sqs.Config.AckDelay.
const sqsAckDelay = 100 * time.Millisecond

// pass is one process that drains the backlog of a shape. It is also the process's source, and records the deliveries.
type pass struct {
	broker.Source
	shape    shape
	kind     queueKind
	pool     *pgxpool.Pool
	consumer *inbox.Consumer[pgx.Tx]

	returned func() int64 // the messages that the source has sent back to the broker without delivering them
	stats    func() string
	calls    atomic.Int64 // the source's requests to SQS

	passed  atomic.Int64  // the handled messages that are no obstacles
	cleared chan struct{} // closed after the last of them
	left    atomic.Int64  // the messages without a committed handler
	drained chan struct{} // closed after the last of them
	rate    float64       // messages a second, from the start until cleared

	mu           sync.Mutex
	received     []message
	redeliveries int
}

// bothWays drains a shape with the defaults and with a fixed limit. The handlers only sleep, so the passes run at once.
func bothWays(tb testing.TB, s shape, kind queueKind, distance time.Duration) (paced, fixed *pass) {
	tb.Helper()
	paced = newPass(tb, s, kind, distance)
	s.config.MaxInFlight = 1000
	fixed = newPass(tb, s, kind, distance)
	var passes sync.WaitGroup
	passes.Go(func() { paced.drain(tb) })
	passes.Go(func() { fixed.drain(tb) })
	passes.Wait()
	return paced, fixed
}

func newPass(tb testing.TB, s shape, kind queueKind, distance time.Duration) *pass {
	tb.Helper()
	p := &pass{shape: s, kind: kind, pool: kit.OpenPool(tb, servers.Postgres(tb)+"&pool_max_conns=6"), cleared: make(chan struct{}), drained: make(chan struct{})}
	kit.OrFatal(p.pool.Exec(tb.Context(), "create table effects (key text not null)"))(tb)
	config := s.config
	config.Logger = silent
	config.Hooks = []inbox.Hook{p}
	if config.WorkersPerTenant > 0 {
		config.Tenant = func(m *broker.Message) (string, error) { return decode(m.Body).Tenant, nil }
	}
	store := kit.OrFatal(inboxpgx.New(p.pool))(tb)
	p.consumer = kit.OrFatal(inbox.New(store, "billing", keyfunc.JSON("id"), p.handle, &config))(tb)
	backlog := s.backlog()
	p.left.Store(int64(len(backlog)))
	if kind.isRabbitMQ() {
		p.Source = p.openRabbitMQ(tb, backlog, distance)
	} else {
		p.Source = p.openSQS(tb, backlog, distance)
	}
	return p
}

func decode(body []byte) (m message) {
	_ = json.Unmarshal(body, &m) // The test has written the body.
	return m
}

func (p *pass) Receive(ctx context.Context, limit int) ([]*broker.Delivery, error) {
	deliveries, err := p.Source.Receive(ctx, limit)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range deliveries {
		p.received = append(p.received, decode(d.Message.Body))
		p.redeliveries += max(d.Attempt-1, 0)
	}
	return deliveries, err
}

func (p *pass) handle(ctx context.Context, tx pgx.Tx, in *inbox.Message) error {
	switch m := decode(in.Body); {
	case m.Hangs:
		select {
		case <-p.cleared:
		case <-ctx.Done():
		}
	case m.Postponed > 0 && p.passed.Load() < int64(p.shape.messages):
		return inbox.Postpone(errors.New("not yet"), m.Postponed)
	default:
		retry.Sleep(ctx, m.Takes)
	}
	return kit.Effect(ctx, tx, in)
}

func (p *pass) OnOutcome(_ context.Context, e inbox.OutcomeEvent) {
	if e.Outcome != inbox.FirstAttempt {
		return
	}
	if !decode(e.Message.Body).isObstacle() && p.passed.Add(1) == int64(p.shape.messages) {
		close(p.cleared)
	}
	if p.left.Add(-1) == 0 {
		close(p.drained)
	}
}

// drain runs the consumer until each message is handled.
func (p *pass) drain(tb testing.TB) {
	tb.Helper()
	ctx, stop := context.WithTimeout(tb.Context(), patience)
	var run sync.WaitGroup
	defer run.Wait()
	defer stop()
	start := time.Now()
	run.Go(func() {
		if err := p.consumer.Run(ctx, p); err != nil {
			tb.Error(err)
		}
	})
	select {
	case <-p.cleared:
		p.rate = float64(p.shape.messages) / time.Since(start).Seconds()
	case <-ctx.Done():
	}
	select {
	case <-p.drained:
	case <-ctx.Done():
		tb.Errorf("MaxInFlight %d: %d messages are left, and %d of %d have passed the obstacles", p.shape.config.MaxInFlight, p.left.Load(), p.passed.Load(), p.shape.messages)
	}
}

// extraDeliveries counts the deliveries beyond one for each message. A returned message may count twice.
func (p *pass) extraDeliveries() int {
	return len(p.received) - len(p.shape.backlog()) + p.redeliveries + int(p.returned())
}

// overtaken counts the messages that arrived after a later one, as far as the kind of queue has an order.
func (p *pass) overtaken() (n int) {
	if p.kind == standard {
		return 0
	}
	highest := map[string]int{}
	for _, m := range p.received {
		sequence := ""
		if p.kind == fifo {
			sequence = m.Group
		}
		if m.ID < highest[sequence] {
			n++
		}
		highest[sequence] = max(highest[sequence], m.ID)
	}
	return n
}

func (p *pass) callsPerMessage() float64 {
	return float64(p.calls.Load()) / float64(len(p.shape.backlog()))
}
