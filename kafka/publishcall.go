package kafka

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/adapter"
	"github.com/ackafter/ackafter/internal/kafka/wire"
)

// avoidFor is how long messages that may take any partition avoid one after a failed write. A partition can have a
// leader and still fail, if that broker is frozen or too few replicas are in sync.
const avoidFor = 30 * time.Second

// publishCall is the state of one call of Publish.
type publishCall struct {
	pub      *Publisher
	messages []*broker.Message
	records  []kafkago.Message
	batches  map[int32][]*batch // by partition; nil until the partitions are known
}

// attempt writes the batches that are left, all partitions at once.
func (c *publishCall) attempt(ctx context.Context, a adapter.Attempt) {
	m, err := c.pub.metadata(ctx)
	if err != nil {
		a.Results.Set(a.Left, c.pub.failure(ctx, err))
		return
	}
	if c.batches == nil {
		c.batches = c.pub.cfg.split(c.messages, c.records, len(m.Topics[c.pub.topic].Leaders), c.pub.failingPartitions(m)...)
	}
	var writing sync.WaitGroup
	for partition, batches := range c.batches {
		writing.Go(func() { c.pub.writer(partition).writeAll(ctx, a, batches) })
	}
	writing.Wait()
}

// partitionWriter writes to one partition. Its methods may be called concurrently.
type partitionWriter struct {
	pub       *Publisher
	partition int32
	combiner  adapter.Combiner[kafkago.Message]
	failed    atomic.Pointer[recentFailure]
	failedAt  atomic.Pointer[time.Time] // of the last write; nil if that has succeeded
}

// recentFailure is a cached failure. A relay's attempts get it at once, for as long as the failed
// request took. Otherwise each of the relay's batches would wait for a partition that hangs.
type recentFailure struct {
	result adapter.Result
	until  time.Time
}

// partitionWriters holds the writers of the partitions that a Publisher has used.
type partitionWriters struct {
	mu          sync.Mutex
	byPartition map[int32]*partitionWriter
}

func (p *Publisher) writer(partition int32) *partitionWriter {
	p.writers.mu.Lock()
	defer p.writers.mu.Unlock()
	if p.writers.byPartition[partition] == nil {
		w := &partitionWriter{pub: p, partition: partition}
		w.combiner = adapter.Combiner[kafkago.Message]{
			Slots: 1, MaxItems: maxBatchRecords, MaxBytes: p.cfg.MaxMessageBytes,
			Send: func(ctx context.Context, records []kafkago.Message) adapter.Results {
				return w.write(ctx, records).Repeat(len(records))
			},
		}
		p.writers.byPartition[partition] = w
	}
	return p.writers.byPartition[partition]
}

// failingPartitions returns the partitions that have no leader, or whose last write has failed within avoidFor.
func (p *Publisher) failingPartitions(m *wire.Metadata) (ids []int) {
	p.writers.mu.Lock()
	defer p.writers.mu.Unlock()
	for id, leader := range m.Topics[p.topic].Leaders {
		_, hasLeader := m.Brokers[leader]
		if w := p.writers.byPartition[id]; !hasLeader || (w != nil && w.failedRecently()) {
			ids = append(ids, int(id))
		}
	}
	return ids
}

func (w *partitionWriter) failedRecently() bool {
	at := w.failedAt.Load()
	return at != nil && time.Since(*at) < avoidFor
}

// writeAll writes the remaining batches in order, and stops at the first failure.
func (w *partitionWriter) writeAll(ctx context.Context, a adapter.Attempt, batches []*batch) {
	result := adapter.Result{Status: adapter.Confirmed}
	for _, b := range batches {
		switch {
		case !a.Results[b.indexes[0]].Temporary():
			continue
		case result.Status != adapter.Confirmed:
			result = result.Following()
		case a.MayShare:
			result = w.combiner.Do(ctx, b.records, b.bytes)[0]
		case a.FromOutbox:
			result = w.writeUnlessFailing(ctx, b.records)
		default:
			result = w.write(ctx, b.records)
		}
		a.Results.Set(b.indexes, result)
	}
}

// writeUnlessFailing is write, except during a recentFailure.
func (w *partitionWriter) writeUnlessFailing(ctx context.Context, records []kafkago.Message) adapter.Result {
	started := time.Now()
	if failed := w.failed.Load(); failed != nil && started.Before(failed.until) {
		return failed.result
	}
	result := w.write(ctx, records)
	if result.Temporary() && !errors.Is(ctx.Err(), context.Canceled) {
		rest := min(time.Since(started), w.pub.cfg.MaxBackoff)
		w.failed.Store(&recentFailure{result: result.Following(), until: time.Now().Add(rest)})
	}
	return result
}

// write sends records to the partition's leader in one request.
func (w *partitionWriter) write(ctx context.Context, records []kafkago.Message) adapter.Result {
	p := w.pub
	address, err := w.leader(ctx)
	if err != nil {
		return p.failure(ctx, err)
	}
	written := false
	err = p.pools.of(address).use(ctx, func(conn *wire.Conn) (time.Duration, error) {
		written = true
		return conn.Produce(ctx, p.topic, w.partition, kafkago.Compression(p.cfg.Compression), records) //nolint:gosec // validated
	})
	if err == nil {
		w.failedAt.Store(nil)
		return adapter.Result{Status: adapter.Confirmed}
	}
	result := p.failure(ctx, err)
	if partitionFails := !result.Final && result.Status != adapter.Throttled && !errors.Is(err, context.Canceled); partitionFails {
		w.failedAt.Store(new(time.Now()))
	}
	switch {
	case written && mayBeStored(err):
		result.Status = adapter.Unsure
	case len(records) == 1 && errors.Is(result.Err, broker.ErrRejected):
		result.Status = adapter.Refused
	}
	return result
}

// leader returns the address of the partition's leader.
func (w *partitionWriter) leader(ctx context.Context) (string, error) {
	m, err := w.pub.metadata(ctx)
	if err != nil {
		return "", err
	}
	leader, exists := m.Topics[w.pub.topic].Leaders[w.partition]
	if !exists {
		return "", fmt.Errorf("%w: %q has no partition %d: it was re-created, or PublisherConfig.Partitioner is wrong", ErrNoTopic, w.pub.topic, w.partition)
	}
	address, known := m.Brokers[leader]
	if !known {
		return "", fmt.Errorf("partition %d: %w", w.partition, kafkago.LeaderNotAvailable)
	}
	return address, nil
}

// mayBeStored reports whether the records of a failed request may be in the log.
func mayBeStored(err error) bool {
	code, answered := errors.AsType[kafkago.Error](err)
	return !answered || code == kafkago.RequestTimedOut || code == kafkago.NotEnoughReplicasAfterAppend
}

// failure records err, and returns the result for the records that were not written because of it.
func (p *Publisher) failure(ctx context.Context, err error) adapter.Result {
	if pause, throttled := errors.AsType[*throttledError](err); throttled {
		return adapter.Result{Status: adapter.Throttled, Err: err, Wait: pause.wait}
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return adapter.Result{Err: ctx.Err()}
	}
	err = p.reason(err)
	p.noteFailure(ctx, err)
	code, answered := errors.AsType[kafkago.Error](err)
	permanentCode := answered && !code.Temporary()
	return adapter.Result{Err: err, Final: isFinal(err) || permanentCode}
}
