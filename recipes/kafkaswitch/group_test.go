package kafkaswitch

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/recipes/internal/feedtest"
)

const partitions = 6

// group is a consumer group and its topic under traffic. Record n goes to partition n % partitions.
type group struct {
	t       *testing.T
	name    string
	brokers []string
	sent    atomic.Int64

	mu      sync.Mutex
	handled [partitions]int64 // distinct records
}

func newGroup(t *testing.T) *group {
	t.Helper()
	g := &group{t: t, name: "switch-" + rand.Text(), brokers: strings.Split(testenv.Server(t, "ACKAFTER_TEST_KAFKA"), ",")}
	kafkatest.CreateTopic(t, g.brokers, g.name, partitions, nil)
	g.background(g.produce)
	return g
}

// background runs work until stop is called or the test ends.
func (g *group) background(work func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(g.t.Context()))
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := work(ctx); err != nil {
			g.t.Error(err)
		}
	})
	stop = func() {
		cancel()
		wg.Wait()
	}
	g.t.Cleanup(stop)
	return stop
}

func (g *group) produce(ctx context.Context) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(g.brokers...), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.RecordDeliveryTimeout(time.Minute))
	if err != nil {
		return err
	}
	defer cl.Close()
	for err == nil {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(10 * time.Millisecond):
		}
		n := g.sent.Add(1) - 1
		record := &kgo.Record{Topic: g.name, Partition: int32(n % partitions), Value: binary.AppendVarint(nil, n)}
		err = cl.ProduceSync(context.WithoutCancel(ctx), record).FirstErr()
	}
	return err
}

// handle ignores a repeated record, as an inbox does. It fails the test if an earlier one is missing.
func (g *group) handle(value []byte) {
	n, _ := binary.Varint(value)
	g.mu.Lock()
	defer g.mu.Unlock()
	handled := &g.handled[n%partitions]
	if n/partitions > *handled {
		g.t.Errorf("partition %d: record %d came in place of %d", n%partitions, n/partitions, *handled)
	}
	*handled = max(*handled, n/partitions+1)
}

// awaitFlow waits until every partition has handled a record that is not sent yet.
func (g *group) awaitFlow() {
	g.t.Helper()
	want := g.sent.Load()/partitions + 2
	feedtest.Until(g.t, "all partitions flow", func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		return slices.Min(g.handled[:]) >= want
	})
}

// join starts a member and waits until it works.
func (g *group) join(c client) (stop func()) {
	g.t.Helper()
	var works atomic.Bool
	stop = g.background(func(ctx context.Context) error {
		return c(ctx, g, func(value []byte) {
			g.handle(value)
			works.Store(true)
		})
	})
	feedtest.Until(g.t, "the new member gets a record", works.Load)
	g.awaitFlow()
	return stop
}

// OnReconnect implements kafka.OnReconnect. A leader that cannot read a subscription fails to join, and the
// group recovers by chance when another client leads.
func (g *group) OnReconnect(_ context.Context, e kafka.ReconnectEvent) {
	if e.What == "group" {
		g.t.Errorf("a source failed to join: %v", e.Err)
	}
}

// OnReset implements kafka.OnReset.
func (g *group) OnReset(_ context.Context, e kafka.ResetError) {
	g.t.Errorf("a source refused another's commit: %v", &e)
}
