package kafka_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/driver"
)

// BenchmarkProtectionsRelay compares the relay with a loop that never waits, on 3,000 keys. In the outage,
// the broker fails every write for 10 s. In the false alarm, one partition of 12 does.
func BenchmarkProtectionsRelay(b *testing.B) {
	const keys = 3000
	for _, mode := range []struct {
		name string
		run  func(context.Context, *relayRig) error
	}{{"on", runRelay}, {"off", relayWithoutBackoff}} {
		b.Run("outage/backoff="+mode.name, func(b *testing.B) {
			var requests float64
			for b.Loop() {
				r := newRelayRig(b, 0)
				r.add(keys, "a")
				fault := r.cluster.Fault(lacksReplicas())
				stop := r.start(mode.run)
				<-time.After(10 * time.Second)
				stop()
				r.awaitBacklog(keys)
				requests += float64(fault.Hits())
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(requests/float64(b.N), "requests")
		})
		b.Run("one-partition/backoff="+mode.name, func(b *testing.B) {
			var took time.Duration
			for b.Loop() {
				r := newRelayRig(b, 0)
				affected := r.add(keys, "a")
				r.cluster.Fault(lacksReplicas(0))
				started := time.Now()
				stop := r.start(mode.run)
				r.awaitBacklog(affected)
				took += time.Since(started)
				stop()
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(took.Seconds()/float64(b.N), "s-until-healthy-sent")
		})
	}
}

// relayWithoutBackoff uses the relay's statements and batch size, and repeats failed messages at once. It
// keeps no order, so each key must have one message.
func relayWithoutBackoff(ctx context.Context, r *relayRig) error {
	for {
		rows, err := r.store.ScanOutbox(ctx, "orders", 10_000)
		if err != nil {
			return err
		}
		for batch := range slices.Chunk(rows, 500) {
			if err := r.sendOnce(ctx, batch); err != nil {
				return err
			}
		}
	}
}

func (r *relayRig) sendOnce(ctx context.Context, batch []driver.OutboxEntry) error {
	lease := driver.OutboxLease{Destination: "orders", Token: 1, For: time.Minute}
	leased, err := r.store.LeaseOutbox(ctx, lease, batch)
	if err != nil {
		return err
	}
	messages := make([]*broker.Message, len(leased.Rows))
	for i := range messages {
		messages[i] = &leased.Rows[i].Message
		messages[i].FromOutbox = true
	}
	err = r.publisher.Publish(ctx, messages...)
	partial, isPartial := errors.AsType[broker.PartialError](err)
	if err != nil && !isPartial {
		return err
	}
	var result driver.OutboxResult
	for i := range leased.Rows {
		if !isPartial || !slices.Contains(partial.Unconfirmed(), i) {
			result.Published = append(result.Published, leased.Rows[i].ID)
		}
	}
	return r.store.SettleOutbox(ctx, lease, result)
}
