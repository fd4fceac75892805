package kafka_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	kafkaconsume "github.com/ackafter/ackafter/internal/kafka/consume"
	"github.com/ackafter/ackafter/kafka"
)

// openRange opens a range of the lab's topic.
func (l *lab) openRange(span *kafkaconsume.Span) kafkaconsume.Range {
	l.Helper()
	ctx, cancel := context.WithTimeout(l.Context(), 20*time.Second)
	defer cancel()
	r, err := kafka.OpenRange(ctx, l.brokers, l.topic, span, l.config())
	if err != nil {
		l.Fatal(err)
	}
	l.Cleanup(func() { _ = r.Close(context.WithoutCancel(l.Context())) })
	return r
}

// readAll reads a range to its end and returns the positions by partition.
func (l *lab) readAll(r kafkaconsume.Range) (positions []int64, all []string) {
	l.Helper()
	ctx, cancel := context.WithTimeout(l.Context(), 20*time.Second)
	defer cancel()
	for {
		ds, err := r.Receive(ctx, 100)
		if errors.Is(err, io.EOF) {
			if done, total := r.Progress(); done != total {
				l.Errorf("progress at the end: %d of %d", done, total)
			}
			return positions, all
		}
		if err != nil {
			l.Fatal(err)
		}
		for _, d := range ds {
			positions = append(positions, d.Message.Position.Offset)
		}
		all = append(all, bodies(ds)...)
	}
}

// Records of aborted and of open transactions do not come, and their places do not
// make the range hang.
func TestRealRangeOfTransactions(t *testing.T) {
	t.Parallel()
	l := newLab(t, realBrokers(t), 1, nil)
	tx := l.newClient(kgo.TransactionalID(l.topic))
	defer tx.Close()
	in := func(commit kgo.TransactionEndTry, values ...string) {
		if err := tx.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		for _, v := range values {
			l.produce(tx, &kgo.Record{Value: []byte(v)})
		}
		if err := tx.EndTransaction(t.Context(), commit); err != nil {
			t.Fatal(err)
		}
	}
	in(kgo.TryCommit, "a", "b")
	in(kgo.TryAbort, "x", "y")
	in(kgo.TryCommit, "c")
	in(kgo.TryAbort, "z")
	if err := tx.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	l.produce(tx, &kgo.Record{Value: []byte("open")})
	if _, got := l.readAll(l.openRange(nil)); !slices.Equal(got, []string{"a", "b", "c"}) {
		t.Errorf("read %v", got)
	}
	if err := tx.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
		t.Fatal(err)
	}
}

// What the log does not have any more is told and left out.
func TestRealRangeOfShortenedLog(t *testing.T) {
	t.Parallel()
	l := newLab(t, realBrokers(t), 2, nil)
	l.numbers(0, 10)
	l.numbers(1, 3)
	l.deleteRecords(0, 6)
	r := l.openRange(&kafkaconsume.Span{From: kafkaconsume.Bound{Offsets: map[int32]int64{0: 2, 1: 1}}})
	want := []kafkaconsume.RangePart{{Partition: 0, From: 6, To: 10, Gone: 4}, {Partition: 1, From: 1, To: 3}}
	if got := r.Parts(); !slices.Equal(got, want) {
		t.Errorf("parts %+v, want %+v", got, want)
	}
	// Some more goes while it reads.
	l.deleteRecords(0, 8)
	if positions, _ := l.readAll(r); !slices.Equal(positions, []int64{8, 9, 1, 2}) {
		t.Errorf("read %v", positions)
	}
}

// A range by time that takes many fetches.
func TestRealRangeOfManyRecords(t *testing.T) {
	t.Parallel()
	l := newLab(t, realBrokers(t), 1, map[string]string{"retention.ms": "-1"}) // The records are old.
	base := time.Date(2026, 3, 4, 5, 6, 0, 0, time.UTC)
	const n = 3000
	var records []*kgo.Record
	for i := range n {
		records = append(records, &kgo.Record{Topic: l.topic, Value: fmt.Appendf(nil, "%0500d", i), Timestamp: base.Add(time.Duration(i) * time.Second)})
	}
	if err := l.client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	positions, _ := l.readAll(l.openRange(&kafkaconsume.Span{From: kafkaconsume.Bound{Time: base.Add(1000 * time.Second)}, To: kafkaconsume.Bound{Time: base.Add(2500 * time.Second)}}))
	if len(positions) != 1500 || positions[0] != 1000 || positions[1499] != 2499 {
		t.Errorf("%d records: %v", len(positions), positions[:min(len(positions), 10)])
	}
}

func TestRealMoveOffsets(t *testing.T) {
	t.Parallel()
	l := newLab(t, realBrokers(t), 2, nil)
	l.numbers(0, 10)
	g, err := kafka.OpenGroup(t.Context(), l.brokers, l.group, l.topic, l.config())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.Close)
	// A group that is not there yet.
	offsets, err := g.Offsets(t.Context(), kafkaconsume.Bound{})
	if err != nil || len(offsets) != 2 || offsets[0] != (kafkaconsume.GroupOffset{Committed: -1, End: 10}) {
		t.Errorf("offsets %+v, %v", offsets, err)
	}
	s := l.open(l.config())
	ack(l, l.receive(s, 10)...)
	l.awaitCommitted(10)
	if members, err := g.Members(t.Context()); err != nil || len(members) != 1 || members[0].Host == "" {
		t.Errorf("members %+v, %v", members, err)
	}
	if err := g.Move(t.Context(), map[int32]int64{0: 3}); !errors.Is(err, kafka.ErrGroupActive) {
		t.Errorf("with a member: %v", err)
	}
	l.close(s)
	if err := g.Move(t.Context(), map[int32]int64{0: 3, 1: 0}); err != nil {
		t.Fatal(err)
	}
	if got := l.committed(2); got[0] != 3 || got[1] != 0 {
		t.Errorf("committed %v", got)
	}
	if got := bodies(l.receive(l.open(l.config()), 7)); got[0] != "3" {
		t.Errorf("the next member begins with %v", got)
	}
}

// A broker tells how long a topic keeps its records.
func TestRealKeeps(t *testing.T) {
	t.Parallel()
	for want, configs := range map[time.Duration]map[string]string{
		36 * time.Hour: {"retention.ms": "129600000"},
		-1:             {"cleanup.policy": "compact"},
	} {
		if got, err := newLab(t, realBrokers(t), 1, configs).openRange(nil).Keeps(t.Context()); err != nil || got != want {
			t.Errorf("%v: keeps %v, %v; want %v", configs, got, err, want)
		}
	}
}
