package inbox_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/keyfunc"
)

// recordingStore keeps what it is told of replays.
type recordingStore struct {
	*fakeStore

	mu      sync.Mutex
	saveErr error
	reports []driver.ReplayReport
	parts   map[int64]driver.Reread
	keys    map[string]driver.KeyReplays
}

func (s *recordingStore) SaveReplays(_ context.Context, r driver.ReplayReport) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reports = append(s.reports, r)
	if s.saveErr != nil {
		return s.saveErr
	}
	for _, p := range r.Rereads {
		s.parts[p.ID] = p
	}
	for _, k := range r.Keys {
		k.Count += s.keys[k.MessageKey].Count
		s.keys[k.MessageKey] = k
	}
	return nil
}

func (s *recordingStore) FindReplays(context.Context, *inbox.Record) (driver.Replays, error) {
	return driver.Replays{}, errors.ErrUnsupported
}

// texts are the parts and the keys, sorted.
func (s *recordingStore) texts() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []string
	for p := range maps.Values(s.parts) {
		all = append(all, fmt.Sprintf("%s %d-%d: %d", p.Source, p.First, p.Last, p.Count))
	}
	for k := range maps.Values(s.keys) {
		all = append(all, fmt.Sprintf("%s: %d, last %s %s", k.MessageKey, k.Count, k.Source, k.Position))
	}
	slices.Sort(all)
	return all
}

// tape is a source that delivers messages as they are put in, all in one epoch, and
// takes none back.
type tape struct {
	lost context.Context
	in   chan *broker.Delivery
}

func (s *tape) Receive(ctx context.Context, _ int) ([]*broker.Delivery, error) {
	select {
	case d := <-s.in:
		return []*broker.Delivery{d}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (*tape) Close(context.Context) error                                 { return nil }
func (*tape) Ack(context.Context, *broker.Delivery) error                 { return nil }
func (*tape) Nack(context.Context, *broker.Delivery, time.Duration) error { return nil }

// play delivers the messages from first to last of a partition; their keys are their
// numbers.
func (s *tape) play(source string, first, last int64) {
	for n := first; n <= last; n++ {
		s.put(source, n, fmt.Sprint(n))
	}
}

func (s *tape) put(source string, position int64, key string) {
	m := &broker.Message{Source: source, Position: broker.At(position), Body: fmt.Appendf(nil, `{"id":%q}`, key)}
	s.in <- broker.NewDelivery(s.lost, m, "", s)
}

// replayRig runs consumers over tapes.
type replayRig struct {
	t     *testing.T
	store *recordingStore
	logs  lockedWriter
	cfg   inbox.Config
}

func newReplayRig(t *testing.T) *replayRig {
	return &replayRig{t: t, store: &recordingStore{fakeStore: newFakeStore(), parts: map[int64]driver.Reread{}, keys: map[string]driver.KeyReplays{}}}
}

// run runs a consumer until do has returned and everything is settled.
func (r *replayRig) run(do func(s *tape)) {
	r.t.Helper()
	r.cfg.Logger = slog.New(slog.NewTextHandler(&r.logs, nil))
	c, err := inbox.New(r.store, "billing", keyfunc.JSON("id"), write, &r.cfg)
	if err != nil {
		r.t.Fatal(err)
	}
	lost, lose := context.WithCancel(context.Background())
	defer lose()
	ctx, stop := context.WithCancel(r.t.Context())
	s, done := &tape{lost: lost, in: make(chan *broker.Delivery)}, make(chan error)
	go func() { done <- c.Run(ctx, s) }()
	do(s)
	synctest.Wait()
	stop()
	if err := <-done; err != nil {
		r.t.Error(err)
	}
}

func (r *replayRig) want(want ...string) {
	r.t.Helper()
	if got := r.store.texts(); !slices.Equal(got, want) {
		r.t.Errorf("recorded: %q, want %q", got, want)
	}
}

// A topic that is read again is one row a partition, however long it takes, and new
// messages in it do not count.
func TestReplaysOfATopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newReplayRig(t)
		r.run(func(s *tape) {
			s.play("orders/0", 0, 499)
			s.play("orders/1", 1000, 1099)
		})
		r.want()
		handled := time.Now()
		<-time.After(time.Hour)
		r.run(func(s *tape) {
			for n := int64(100); n < 520; n += 10 {
				s.play("orders/0", n, n+9)
				<-time.After(time.Second)
			}
			s.play("orders/1", 1050, 1059)
		})
		r.want("orders/0 100-499: 400", "orders/1 1050-1059: 10")
		for _, p := range r.store.parts {
			if p.HandledTo.After(handled) {
				t.Errorf("%s: handled to %v, which is after %v", p.Source, p.HandledTo, handled)
			}
		}
		if n := len(r.store.reports); n < 8 || n > 10 {
			t.Errorf("%d reports in 42 seconds, want one in 5", n)
		}
		r.run(func(s *tape) { s.play("orders/0", 0, 9) })
		r.want("orders/0 0-9: 10", "orders/0 100-499: 400", "orders/1 1050-1059: 10")
	})
}

// What comes after a pause is a part of its own, but for a straggler, which counts.
func TestReplaysAfterAPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newReplayRig(t)
		r.run(func(s *tape) { s.play("orders/0", 0, 99) })
		r.run(func(s *tape) {
			s.play("orders/0", 10, 14)
			s.play("orders/0", 16, 19)
			<-time.After(time.Minute)
			s.play("orders/0", 15, 15)
			synctest.Wait() // Otherwise another worker may settle 50 first.
			s.play("orders/0", 50, 51)
		})
		r.want("orders/0 10-19: 9", "orders/0 50-51: 2")
	})
}

// Keys that come from elsewhere are counted one by one, as many as fit. The rest is
// counted, too.
func TestReplaysFromElsewhere(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newReplayRig(t)
		r.run(func(s *tape) {
			s.play("orders/0", 0, 1099)
			s.put("copies", 7, "3")
			<-time.After(time.Minute)
			s.put("copies", 8, "3")
			s.put("orders/0", 2000, "4")
		})
		r.want("3: 2, last copies 8", "4: 1, last orders/0 2000")
		clear(r.store.keys)
		r.run(func(s *tape) { s.play("copies", 0, 1099) })
		if got := r.store.texts(); len(got) != 1001 || got[0] != " 0-0: 100" {
			t.Errorf("%d are recorded, the first as %q; want 1001, with 100 that did not fit", len(got), got[0])
		}
	})
}

// What could not be saved is saved later or said to be missing; the log says so once, and
// names no keys.
func TestReplaysThatCannotBeSaved(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newReplayRig(t)
		r.run(func(s *tape) { s.play("orders/0", 0, 99) })
		fail := func(err error) {
			r.store.mu.Lock()
			defer r.store.mu.Unlock()
			r.store.saveErr = err
		}
		r.run(func(s *tape) {
			fail(errDown)
			s.play("orders/0", 0, 9)
			s.put("copies", 1, "55")
			<-time.After(time.Minute)
			fail(nil)
			<-time.After(time.Minute)
			s.put("copies", 2, "55")
		})
		r.want(" 0-0: 1", "55: 1, last copies 2", "orders/0 0-9: 10")
		logs := r.logs.String()
		if n := strings.Count(logs, "replays cannot be recorded"); n != 1 || !strings.Contains(logs, "replays are recorded again") {
			t.Errorf("the log tells %d times of the trouble:\n%s", n, logs)
		}
	})
}

// A message whose COMMIT was not answered has come once.
func TestUnansweredCommitIsNoReplay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newReplayRig(t)
		lost := false
		r.store.fault = func(op string, _ []string) error {
			if op == "committed" && !lost {
				lost = true
				return fmt.Errorf("%w: %w", inbox.ErrCommitUnknown, errDown)
			}
			return nil
		}
		r.run(func(s *tape) {
			s.play("orders/0", 0, 0)
			<-time.After(time.Minute)
		})
		if !lost {
			t.Error("no answer was lost: the test has shown nothing")
		}
		r.want()
	})
}

func TestReplaysAreNotRecorded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newReplayRig(t)
		r.cfg.RecordReplays = -1
		for range 2 {
			r.run(func(s *tape) { s.play("orders/0", 0, 9) })
		}
		r.want()
	})
}
