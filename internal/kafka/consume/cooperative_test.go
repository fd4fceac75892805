package consume

import (
	"errors"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
)

func newCooperativeDesk(t *testing.T) *desk {
	t.Helper()
	d := newDesk(t, Options{}, 0)
	for id := range int32(2) {
		d.Begin(d.Adopt(TopicPartition{"orders", id}), 0, 0, "")
	}
	return d
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func TestRevokeOnePartition(t *testing.T) {
	t.Parallel()
	d := newCooperativeDesk(t)
	p := d.Partitions[0]
	d.fetch(0, "a", "b", "c", "queued")
	ds := d.offers(3)
	drained := d.Revoke(p)
	if err := errors.Join(ds[0].Ack(t.Context()), ds[1].Nack(t.Context(), 0)); err != nil {
		t.Fatal(err)
	}
	d.fetch(0, "late")
	d.fetch(1, "other")
	d.expect(d.offers(10), "orders/1/0")
	if isClosed(drained) || d.Lose(p) != 1 || !isClosed(drained) {
		t.Error("the drain does not end with the last delivery")
	}
	if err := ds[2].Ack(t.Context()); !errors.Is(err, broker.ErrLost) {
		t.Errorf("got %v, want ErrLost", err)
	}
	if items := d.Uncommitted(); len(items) != 1 || items[0].Offset != 1 {
		t.Errorf("to commit: %+v", items)
	}
	if d.Remove(p); d.NeedsCommit(p) || d.HasUncommitted() {
		t.Error("a removed partition is still committed")
	}
}

func TestPollRoomBehindANack(t *testing.T) {
	t.Parallel()
	d := newCooperativeDesk(t)
	d.fetch(0, "a", "a")
	_, wait := d.PollRoom(1)
	if err := d.offers(1)[0].Nack(t.Context(), time.Hour); err != nil {
		t.Fatal(err)
	}
	if wait == nil || isClosed(wait) {
		t.Fatal("the poll does not wait for a full buffer")
	}
	d.expect(d.offers(1))
	full, again := d.PollRoom(1)
	if !isClosed(wait) || again != nil || len(full) != 1 || !full[d.Partitions[0]] {
		t.Errorf("held records stop the poll, or the full partitions are wrong: %v", full)
	}
}

// A record that was in the log before the run may have crashed another process.
func TestEndBeforeTheFirstFetch(t *testing.T) {
	t.Parallel()
	d := newCooperativeDesk(t)
	d.SetEnd(d.Partitions[0], 1)
	d.fetch(0, "old", "new")
	if ds := d.offers(2); ds[0].Attempt != 0 || ds[1].Attempt != 1 {
		t.Errorf("attempts are %d and %d, want 0 and 1", ds[0].Attempt, ds[1].Attempt)
	}
}
