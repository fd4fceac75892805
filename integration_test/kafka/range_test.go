package kafka_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/broker"

	kafkaconsume "github.com/ackafter/ackafter/internal/kafka/consume"
	"github.com/ackafter/ackafter/kafka"
)

// openRange opens a range that is closed with the test.
func openRange(t *testing.T, c *kfake.Cluster, span *kafkaconsume.Span, cfg *kafka.Config) kafkaconsume.Range {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	r, err := kafka.OpenRange(ctx, c.ListenAddrs(), "orders", span, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Close(context.WithoutCancel(t.Context())) })
	return r
}

// readAll reads to the end.
func readAll(t *testing.T, r broker.Range, limit int) []*broker.Delivery {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	var all []*broker.Delivery
	last := int64(0)
	for {
		ds, err := r.Receive(ctx, limit)
		if errors.Is(err, io.EOF) {
			if done, total := r.Progress(); done != total {
				t.Errorf("at the end, progress is %d of %d", done, total)
			}
			return all
		}
		if err != nil {
			t.Fatal(err)
		}
		if len(ds) == 0 || len(ds) > limit {
			t.Fatalf("%d deliveries, limit %d", len(ds), limit)
		}
		if done, total := r.Progress(); done < last || done > total {
			t.Errorf("progress is %d of %d, was %d", done, total, last)
		} else {
			last = done
		}
		all = append(all, ds...)
	}
}

func messageIDs(ds []*broker.Delivery) []string {
	var all []string
	for _, d := range ds {
		all = append(all, d.Message.ID)
	}
	return all
}

func TestRange(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(3, "orders"))
	cl := producer(t, c)
	base := time.Date(2026, 3, 4, 5, 6, 0, 0, time.UTC)
	for p := range int32(2) {
		for i, r := range numbered("orders", p, 10) {
			r.Timestamp = base.Add(time.Duration(i) * time.Minute)
			produce(t, cl, r)
		}
	}
	some := func(partition int32, from, to int) []string {
		var all []string
		for i := from; i < to; i++ {
			all = append(all, fmt.Sprintf("orders/%d/%d", partition, i))
		}
		return all
	}
	for name, tc := range map[string]struct {
		span *kafkaconsume.Span
		want []string
	}{
		"all":             {nil, slices.Concat(some(0, 0, 10), some(1, 0, 10))},
		"a partition":     {&kafkaconsume.Span{Partitions: []int32{1}}, some(1, 0, 10)},
		"an empty one":    {&kafkaconsume.Span{Partitions: []int32{2}}, nil},
		"offsets":         {&kafkaconsume.Span{From: kafkaconsume.Bound{Offsets: map[int32]int64{0: 7}}, To: kafkaconsume.Bound{Offsets: map[int32]int64{1: 2}}}, slices.Concat(some(0, 7, 10), some(1, 0, 2))},
		"times":           {&kafkaconsume.Span{From: kafkaconsume.Bound{Time: base.Add(3 * time.Minute)}, To: kafkaconsume.Bound{Time: base.Add(5*time.Minute + time.Second)}}, slices.Concat(some(0, 3, 6), some(1, 3, 6))},
		"offset and time": {&kafkaconsume.Span{From: kafkaconsume.Bound{Time: base.Add(8 * time.Minute), Offsets: map[int32]int64{1: 9}}}, slices.Concat(some(0, 8, 10), some(1, 9, 10))},
		"the future":      {&kafkaconsume.Span{From: kafkaconsume.Bound{Time: base.Add(time.Hour)}}, nil},
		"beyond the end":  {&kafkaconsume.Span{Partitions: []int32{0}, From: kafkaconsume.Bound{Offsets: map[int32]int64{0: 99}}, To: kafkaconsume.Bound{Offsets: map[int32]int64{0: 999}}}, nil},
		"backwards":       {&kafkaconsume.Span{Partitions: []int32{0}, From: kafkaconsume.Bound{Offsets: map[int32]int64{0: 5}}, To: kafkaconsume.Bound{Offsets: map[int32]int64{0: 3}}}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := messageIDs(readAll(t, openRange(t, c, tc.span, quick(t)), 4)); !slices.Equal(got, tc.want) {
				t.Errorf("got %v, want %v", got, tc.want)
			}
		})
	}
}

// What a Range hands out is what a Source does.
func TestRangeLikeSource(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	cl := producer(t, c)
	produce(t, cl,
		&kgo.Record{Topic: "orders", Key: []byte("k"), Value: []byte("\x00\x00\x00\x00\x07v"), Headers: []kgo.RecordHeader{{Key: "h", Value: []byte("1")}, {Key: "h"}}},
		&kgo.Record{Topic: "orders"}, // A tombstone without a key.
		&kgo.Record{Topic: "orders", Key: []byte{}, Value: []byte{}})
	cfg := quick(t)
	cfg.Framing = kafka.FramingConfluent
	got := readAll(t, openRange(t, c, nil, cfg), 10)
	want := receive(t, openSource(t, c, []string{"orders"}, cfg), 3)
	for i := range want {
		if g, w := fmt.Sprintf("%#v", *got[i].Message), fmt.Sprintf("%#v", *want[i].Message); g != w || got[i].Lane != want[i].Lane {
			t.Errorf("message %d: %s in lane %q\nwant %s in lane %q", i, g, got[i].Lane, w, want[i].Lane)
		}
	}
}

// It leaves no trace, ends where the log ended, and settling means nothing.
func TestRangeTouchesNothing(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	cl := producer(t, c)
	produce(t, cl, numbered("orders", 0, 5)...)
	r := openRange(t, c, nil, quick(t))
	produce(t, cl, numbered("orders", 0, 5)...) // Later: not a part of it.
	all := readAll(t, r, 2)
	if len(all) != 5 {
		t.Errorf("%d records, want 5", len(all))
	}
	for _, d := range all {
		if err := errors.Join(d.Nack(t.Context(), 0)); err != nil {
			t.Error(err)
		}
	}
	for range 2 {
		if ds, err := r.Receive(t.Context(), 1); !errors.Is(err, io.EOF) {
			t.Errorf("after the end: %d deliveries, %v", len(ds), err)
		}
	}
	if g := c.GroupInfo("billing"); g != nil {
		t.Errorf("there is a group: %+v", g)
	}
	if err := errors.Join(r.Close(t.Context()), r.Close(t.Context())); err != nil {
		t.Error(err)
	}
	if _, err := r.Receive(t.Context(), 1); !errors.Is(err, broker.ErrClosed) && !errors.Is(err, io.EOF) {
		t.Errorf("after Close: %v", err)
	}
}

func TestRangeErrors(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	produce(t, producer(t, c), numbered("orders", 0, 5)...)
	for name, tc := range map[string]struct {
		topic string
		span  *kafkaconsume.Span
		want  error
	}{
		"no partition":          {"orders", &kafkaconsume.Span{Partitions: []int32{4}}, kafka.ErrNoPartition},
		"offset of none":        {"orders", &kafkaconsume.Span{From: kafkaconsume.Bound{Offsets: map[int32]int64{4: 1}}}, kafka.ErrNoPartition},
		"negative offset":       {"orders", &kafkaconsume.Span{To: kafkaconsume.Bound{Offsets: map[int32]int64{0: -1}}}, nil},
		"twice":                 {"orders", &kafkaconsume.Span{Partitions: []int32{0, 0}}, nil},
		"offset of another one": {"orders", &kafkaconsume.Span{Partitions: []int32{0}, From: kafkaconsume.Bound{Offsets: map[int32]int64{1: 1}}}, nil},
		"bad name":              {"or ders", nil, nil},
		"no topic":              {"payments", nil, kafka.ErrNoTopic},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, err := kafka.OpenRange(t.Context(), c.ListenAddrs(), tc.topic, tc.span, quick(t))
			if err == nil || tc.want != nil && !errors.Is(err, tc.want) {
				t.Errorf("%v, want %v", err, tc.want)
			}
		})
	}
	t.Run("context", func(t *testing.T) {
		t.Parallel()
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := openRange(t, c, nil, quick(t)).Receive(ctx, 1); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
	t.Run("closed", func(t *testing.T) {
		t.Parallel()
		r := openRange(t, c, nil, quick(t))
		_ = r.Close(t.Context())
		if _, err := r.Receive(t.Context(), 1); !errors.Is(err, broker.ErrClosed) {
			t.Error(err)
		}
	})
}

// A connection that is lost in between is no end, also when its end is an io.EOF.
func TestRangeReconnects(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	cl := producer(t, c)
	produce(t, cl, numbered("orders", 0, 50)...)
	ending := &endings{}
	cfg := quick(t)
	cfg.Dial, cfg.FetchBytes, cfg.BufferBytes = ending.dial, 16<<10, 1
	r := openRange(t, c, nil, cfg)
	var all []*broker.Delivery
	for len(all) < 50 {
		ds, err := r.Receive(t.Context(), 7)
		if err != nil {
			t.Fatalf("after %d records: %v", len(all), err)
		}
		all = append(all, ds...)
		ending.next.Store(true)
	}
	if _, err := r.Receive(t.Context(), 7); !errors.Is(err, io.EOF) || len(all) != 50 {
		t.Errorf("%d records, then %v", len(all), err)
	}
}

func TestGroupOffsets(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(2, "orders"))
	cl := producer(t, c)
	base := time.Date(2026, 3, 4, 5, 6, 0, 0, time.UTC)
	for i, r := range numbered("orders", 0, 10) {
		r.Timestamp = base.Add(time.Duration(i) * time.Minute)
		produce(t, cl, r)
	}
	open := func(name string) kafkaconsume.Group {
		g, err := kafka.OpenGroup(t.Context(), c.ListenAddrs(), name, "orders", quick(t))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(g.Close)
		return g
	}
	s := openSource(t, c, []string{"orders"}, quick(t))
	ack(t, receive(t, s, 10)...)
	awaitCommitted(t, c, "orders", 0, 10)

	g := open("billing")
	members, err := g.Members(t.Context())
	if err != nil || len(members) != 1 || members[0].ClientID != "ackafter" {
		t.Errorf("members %+v, %v", members, err)
	}
	if err := g.Move(t.Context(), map[int32]int64{0: 3}); !errors.Is(err, kafka.ErrGroupActive) {
		t.Errorf("moved under a member: %v", err)
	}
	if n := committed(c, "orders", 0); n != 10 {
		t.Errorf("the offset is %d", n)
	}
	if err := s.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the group is empty", func() bool {
		members, err := g.Members(t.Context())
		return err == nil && len(members) == 0
	})
	offsets, err := g.Offsets(t.Context(), kafkaconsume.Bound{Time: base.Add(4 * time.Minute)})
	want := []kafkaconsume.GroupOffset{{Partition: 0, Committed: 10, Start: 0, End: 10, Place: 4}, {Partition: 1, Committed: offsets[1].Committed}}
	if err != nil || !slices.Equal(offsets, want) {
		t.Errorf("offsets %+v, %v", offsets, err)
	}
	if err := g.Move(t.Context(), map[int32]int64{0: 4}); err != nil {
		t.Fatal(err)
	}
	// A source begins there, and takes the offset for its topic's own.
	again := receive(t, openSource(t, c, []string{"orders"}, quick(t)), 6)
	if again[0].Message.Position != broker.At(4) {
		t.Errorf("it begins at %v", again[0].Message.Position)
	}
	if _, err := g.Offsets(t.Context(), kafkaconsume.Bound{}, 7); !errors.Is(err, kafka.ErrNoPartition) {
		t.Error(err)
	}
	fresh := open("nobody")
	if members, err := fresh.Members(t.Context()); err != nil || len(members) != 0 {
		t.Errorf("a group that is not there: %v, %v", members, err)
	}
	if offsets, err := fresh.Offsets(t.Context(), kafkaconsume.Bound{}, 0); err != nil || offsets[0].Committed != -1 || offsets[0].Place != 0 {
		t.Errorf("a group that is not there: %+v, %v", offsets, err)
	}
}

// endings are connections that the other side ends when next is set.
type endings struct{ next atomic.Bool }

func (e *endings) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	return endingConn{conn, e}, err
}

type endingConn struct {
	net.Conn
	by *endings
}

func (c endingConn) Read(b []byte) (int, error) {
	if c.by.next.Swap(false) {
		return 0, io.EOF
	}
	return c.Conn.Read(b)
}
