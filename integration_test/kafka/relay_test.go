package kafka_test

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/binary"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	kafkago "github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/outbox"
)

// relayRig is an outbox on SQLite, and a publisher to a fake topic with 12 partitions.
type relayRig struct {
	tb        testing.TB
	cluster   *kfake.Cluster
	db        *sql.DB
	store     *inboxsql.Store
	box       *outbox.Outbox[*sql.Tx]
	publisher *countingPublisher
}

// countingPublisher embeds the publisher and overrides Publish, as a user's wrapper does.
type countingPublisher struct {
	*kafka.Publisher
	calls atomic.Int32
}

func (p *countingPublisher) Publish(ctx context.Context, messages ...*broker.Message) error {
	p.calls.Add(1)
	return p.Publisher.Publish(ctx, messages...)
}

func newRelayRig(tb testing.TB, requestTimeout time.Duration) *relayRig {
	tb.Helper()
	r := &relayRig{tb: tb, publisher: &countingPublisher{}}
	log := slog.New(slog.DiscardHandler)
	var err error
	r.cluster, err = kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(12, "orders"))
	r.check(err)
	tb.Cleanup(r.cluster.Close)
	r.publisher.Publisher, err = kafka.OpenPublisher(tb.Context(), r.cluster.ListenAddrs(), "orders", &kafka.PublisherConfig{RequestTimeout: requestTimeout, Logger: log})
	r.check(err)
	tb.Cleanup(func() { _ = r.publisher.Close(context.WithoutCancel(tb.Context())) })
	r.db, err = sql.Open("sqlite", inboxsql.SQLiteDSN(filepath.Join(tb.TempDir(), "shop.db")))
	r.check(err)
	tb.Cleanup(func() { _ = r.db.Close() })
	r.store, err = inboxsql.New(r.db)
	r.check(err)
	r.check(r.store.Migrate(tb.Context()))
	r.box, err = outbox.New(r.store, &outbox.Config{Logger: log})
	r.check(err)
	return r
}

func (r *relayRig) check(err error) {
	r.tb.Helper()
	if err != nil {
		r.tb.Fatal(err)
	}
}

// add commits a message for each of some keys, and returns how many belong to partition 0.
func (r *relayRig) add(keys int, body string) (inFirst int64) {
	messages := make([]outbox.Message, keys)
	for i := range messages {
		key := []byte(strconv.Itoa(i))
		messages[i] = outbox.Message{Destination: "orders", Key: key, Body: []byte(body)}
		if (kafkago.Murmur2Balancer{}).Balance(kafkago.Message{Key: key}, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11) == 0 {
			inFirst++
		}
	}
	tx, err := r.db.BeginTx(r.tb.Context(), nil)
	r.check(err)
	r.check(r.box.Add(r.tb.Context(), tx, messages...))
	r.check(tx.Commit())
	return inFirst
}

// start runs a relay until the test ends.
func (r *relayRig) start() {
	ctx := r.tb.Context()
	var running sync.WaitGroup
	running.Go(func() {
		if err := r.box.Run(ctx, map[string]broker.Publisher{"orders": r.publisher}); err != nil && ctx.Err() == nil {
			r.tb.Error(err)
		}
	})
	r.tb.Cleanup(running.Wait)
}

// awaitBacklog waits until n messages are left. None may be refused meanwhile.
func (r *relayRig) awaitBacklog(n int64) {
	r.tb.Helper()
	for deadline := time.Now().Add(2 * time.Minute); ; <-time.After(20 * time.Millisecond) {
		all, err := r.store.CountOutbox(r.tb.Context())
		r.check(err)
		var got driver.OutboxBacklog
		if len(all) > 0 {
			got = all[0]
		}
		if got.Refused > 0 || time.Now().After(deadline) {
			r.tb.Fatalf("the backlog is %+v, want %d messages and no refusal", got, n)
		}
		if got.Messages == n {
			return
		}
	}
}

// lacksReplicas is the fault of these partitions, or of all.
func lacksReplicas(partitions ...int32) kfake.Fault {
	return kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Partitions: partitions, Err: kerr.NotEnoughReplicas, Count: -1}
}

// delayWrites makes each Produce request take d, and counts them.
func delayWrites(c *kfake.Cluster, d time.Duration) *atomic.Int32 {
	var writes atomic.Int32
	c.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		writes.Add(1)
		c.SleepControl(func() { <-time.After(d) })
		return nil, nil, false
	})
	return &writes
}

func TestRelayPassesAPartitionWithoutReplicas(t *testing.T) {
	t.Parallel()
	const keys = 100
	r := newRelayRig(t, time.Minute)
	fault := r.cluster.Fault(lacksReplicas(0))
	affected := r.add(keys, "a") + r.add(keys, "b")
	r.start()
	r.awaitBacklog(affected)
	if calls := r.publisher.calls.Load(); calls == 0 || r.box.Health().Outbox[0].Err == nil {
		t.Errorf("health %+v after %d calls of the wrapper", r.box.Health(), calls)
	}
	fault.Remove()
	r.awaitBacklog(0)
	got := map[string]string{}
	for _, record := range consume(t, r.cluster, 2*keys) {
		got[string(record.Key)] += string(record.Value)
	}
	for key, bodies := range got {
		if bodies != "ab" {
			t.Errorf("key %s has the records %q", key, bodies)
		}
	}
}

// Messages without a key or a lane avoid a partition that fails. A lane keeps its partition, even if it is named
// after the id of its message.
func TestRelayMovesUnorderedMessages(t *testing.T) {
	t.Parallel()
	const messages = 100
	r := newRelayRig(t, time.Minute)
	commit := func(message func(name string) outbox.Message) {
		tx, err := r.db.BeginTx(t.Context(), nil)
		r.check(err)
		for i := range messages {
			r.check(r.box.Add(t.Context(), tx, message(strconv.Itoa(i))))
		}
		r.check(tx.Commit())
	}
	r.cluster.Fault(lacksReplicas(0, 1, 2, 3))
	commit(func(string) outbox.Message { return outbox.Message{Destination: "orders"} })
	r.start()
	r.awaitBacklog(0)

	commit(func(name string) outbox.Message { return outbox.Message{Destination: "orders", ID: name, Lane: name} })
	r.awaitBacklog(lanesInPartitions(messages, 0, 1, 2, 3))
}

// lanesInPartitions counts the lanes "0", "1", ... that the relay sends to the given partitions.
func lanesInPartitions(lanes int, partitions ...int) (n int64) {
	for i := range lanes {
		sum := sha256.Sum256([]byte(strconv.Itoa(i)))
		key := strconv.FormatUint(binary.BigEndian.Uint64(sum[:])>>1, 16)
		if slices.Contains(partitions, kafkago.Murmur2Balancer{}.Balance(kafkago.Message{Key: []byte(key)}, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11)) {
			n++
		}
	}
	return n
}

func TestRelayWaitsForASlowBroker(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	r := newRelayRig(t, time.Minute)
	delayWrites(r.cluster, 12*time.Second)
	r.add(5, "a")
	r.start()
	r.awaitBacklog(0)
	if records := len(consume(t, r.cluster, 5)); records != 5 || r.publisher.calls.Load() != 1 {
		t.Errorf("%d records after %d calls", records, r.publisher.calls.Load())
	}
}

func TestPublishFromOutboxSkipsAPartitionThatHung(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	c := newFake(t, kfake.SeedTopics(2, "orders"))
	p := openPublisher(t, c, &kafka.PublisherConfig{RequestTimeout: 5 * time.Second})
	release := make(chan struct{})
	defer close(release)
	var writes atomic.Int32
	c.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		if c.KeepControl(); writes.Add(1) == 1 {
			c.SleepControl(func() { <-release })
		}
		return nil, nil, false
	})
	hung, other := keysOfTwo(t)
	m := &broker.Message{Key: hung, FromOutbox: true}
	for range 2 {
		if err := p.Publish(t.Context(), m); err == nil || writes.Load() != 1 {
			t.Fatalf("got %v after %d writes, want the failure of the first", err, writes.Load())
		}
	}
	publish(t, p, &broker.Message{Key: other, FromOutbox: true})
	eventually(t, "the partition is tried again", func() bool { return p.Publish(t.Context(), m) == nil })
}

func TestPublishCallsShareRequests(t *testing.T) {
	t.Parallel()
	const callers, each = 200, 10
	c := newFake(t, kfake.SeedTopics(3, "orders"))
	p := openPublisher(t, c, &kafka.PublisherConfig{RequestTimeout: time.Minute})
	writes := delayWrites(c, 5*time.Millisecond)
	var running sync.WaitGroup
	for caller := range callers {
		running.Go(func() {
			for i := range each {
				if err := p.Publish(t.Context(), &broker.Message{Key: fmt.Append(nil, caller), Body: fmt.Append(nil, i)}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	running.Wait()
	if t.Logf("%d writes", writes.Load()); writes.Load() >= 400 {
		t.Error("want fewer than 400")
	}
	got := map[string]string{}
	for _, record := range consume(t, c, callers*each) {
		got[string(record.Key)] += string(record.Value)
	}
	for key, bodies := range got {
		if bodies != "0123456789" {
			t.Errorf("key %s has the records %q", key, bodies)
		}
	}
}
