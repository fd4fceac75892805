package outbox_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/outbox"
)

var (
	errDown     = errors.New("connection refused")
	errRejected = fmt.Errorf("too large: %w", broker.ErrRejected)
)

// numbered returns n messages over some keys. Each body counts the messages of its key from 0.
func numbered(n, keys int) (messages []outbox.Message) {
	for i := range n {
		messages = append(messages, order("key-"+strconv.Itoa(i%keys), strconv.Itoa(i/keys)))
	}
	return messages
}

// checkFirstInOrder checks that n numbered messages arrived, each for the first time in its key's order
// and with one id. It returns the number of duplicates.
func checkFirstInOrder(t *testing.T, messages []*broker.Message, n int) (duplicates int) {
	t.Helper()
	ids := map[string][]string{}
	for _, m := range messages {
		key := string(m.Key)
		switch seq, _ := strconv.Atoi(string(m.Body)); {
		case seq > len(ids[key]):
			t.Fatalf("%s: message %d came before message %d", key, seq, len(ids[key]))
		case seq == len(ids[key]):
			ids[key] = append(ids[key], m.ID)
		case ids[key][seq] != m.ID:
			t.Fatalf("%s: message %d has the ids %s and %s", key, seq, ids[key][seq], m.ID)
		default:
			duplicates++
		}
	}
	if len(messages)-duplicates != n {
		t.Fatalf("%d distinct messages arrived, want %d", len(messages)-duplicates, n)
	}
	return duplicates
}

func TestRelaysShareTheWorkWithoutDuplicates(t *testing.T) {
	t.Parallel()
	onEveryStore(t, func(t *testing.T, r *rig) {
		const relays, n = 3, 1200
		r.newBox(nil).add(numbered(n, 200)...)
		p := &topic{}
		var publishing atomic.Int32
		for range relays {
			var once sync.Once
			r.newBox(&outbox.Config{BatchSize: 30, PublishTimeout: patience}).start(publisherFunc(func(ctx context.Context, messages ...*broker.Message) error {
				once.Do(func() { // Each relay's first batch waits for the others'.
					publishing.Add(1)
					for publishing.Load() < relays && ctx.Err() == nil {
						<-time.After(time.Millisecond)
					}
				})
				return p.Publish(ctx, messages...)
			}))
		}
		r.awaitRows(0)
		if duplicates := checkFirstInOrder(t, p.all(), n); duplicates > 0 {
			t.Errorf("%d duplicates", duplicates)
		}
	})
}

// The broker loses single messages of a call, loses confirmations, and answers after the lease has expired.
func TestOrderSurvivesFaults(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	onEveryStore(t, func(t *testing.T, r *rig) {
		const n = 400
		var mu sync.Mutex
		random := rand.New(rand.NewPCG(1, 2))
		chance := func(percent int) bool {
			mu.Lock()
			defer mu.Unlock()
			return random.IntN(100) < percent
		}
		p := &topic{refuse: func(*broker.Message) error {
			if chance(4) {
				return errDown
			}
			return nil
		}}
		faulty := publisherFunc(func(ctx context.Context, messages ...*broker.Message) error {
			if chance(2) {
				<-ctx.Done()
				<-time.After(300 * time.Millisecond)
			}
			err := p.Publish(ctx, messages...)
			if chance(5) {
				return errors.New("no response")
			}
			return err
		})
		cfg := &outbox.Config{BatchSize: 40, PollInterval: 50 * time.Millisecond, PublishTimeout: 300 * time.Millisecond, Logger: slog.New(slog.DiscardHandler)}
		b := r.newBox(cfg)
		b.start(faulty)
		r.newBox(cfg).start(faulty)
		for some := range slices.Chunk(numbered(n, 25), 40) {
			b.add(some...)
		}
		r.awaitRows(0)
		if checkFirstInOrder(t, p.all(), n) == 0 {
			t.Error("the faults caused no duplicate")
		}
	})
}

func TestAnExpiredLeaseIsTakenOver(t *testing.T) {
	t.Parallel()
	onEveryStore(t, func(t *testing.T, r *rig) {
		b, p := r.newBox(nil), &topic{}
		b.add(order("A", "1"), order("A", "2"))
		entries, err := r.store.ScanOutbox(t.Context(), "orders", 10, nil)
		noError(t, err)
		crashed := driver.OutboxLease{Destination: "orders", Token: 7, For: time.Hour}
		_, err = r.store.LeaseOutbox(t.Context(), crashed, entries)
		noError(t, err)
		b.start(p)
		b.add(order("A", "3"), order("B", "other bucket"))
		p.want(t, "other bucket")

		crashed.For = time.Microsecond
		_, err = r.store.LeaseOutbox(t.Context(), crashed, entries)
		noError(t, err)
		p.want(t, "other bucket", "1", "2", "3")
	})
}

// After a failover, the ids of a lost batch can belong to new rows.
func TestALostLeaseDeletesNothing(t *testing.T) {
	t.Parallel()
	onEveryStore(t, func(t *testing.T, r *rig) {
		r.newBox(nil).add(order("A", "1"))
		lost := driver.OutboxLease{Destination: "orders", Token: 7}
		noError(t, r.store.SettleOutbox(t.Context(), lost, driver.OutboxResult{Published: []int64{r.rows()[0].ID}}))
		if len(r.rows()) != 1 {
			t.Error("the row was deleted")
		}
	})
}

func TestAnOutageUsesNoAttemptsAndHoldsNoOtherDestination(t *testing.T) {
	t.Parallel()
	onEveryStore(t, func(t *testing.T, r *rig) {
		var up atomic.Bool
		var failures atomic.Int32
		down := &topic{before: func(context.Context, []*broker.Message) error {
			if up.Load() {
				return nil
			}
			failures.Add(1)
			return errDown
		}}
		hanging := &topic{before: func(ctx context.Context, _ []*broker.Message) error {
			for !up.Load() && ctx.Err() == nil {
				<-time.After(time.Millisecond)
			}
			return ctx.Err()
		}}
		b, healthy := r.newBox(&outbox.Config{PublishTimeout: patience}), &topic{}
		b.add(append(numbered(6, 2), outbox.Message{Destination: "hanging"}, outbox.Message{Destination: "unknown"})...)
		b.startAll(map[string]broker.Publisher{"orders": down, "hanging": hanging, "healthy": healthy})
		eventually(t, "several failures", func() bool { return failures.Load() >= 5 })
		b.add(outbox.Message{Destination: "healthy", Body: []byte("passes")})
		healthy.want(t, "passes")

		for _, row := range r.awaitRows(8) {
			if row.Attempts != 0 {
				t.Errorf("row %d has used %d attempts", row.ID, row.Attempts)
			}
		}
		eventually(t, "the backlog in Health", func() bool { return len(b.Health().Outbox) == 4 })
		h := b.Health()
		if d := h.Outbox[2]; !h.Ready() || d.Destination != "orders" || d.Messages != 6 || d.Oldest.IsZero() || !errors.Is(d.Err, errDown) ||
			!slices.Equal(h.Warnings(), []string{`publishing to "orders" fails`}) {
			t.Errorf("health %+v, warnings %q", h, h.Warnings())
		}
		up.Store(true)
		if rows := r.awaitRows(1); rows[0].Destination != "unknown" {
			t.Errorf("left: %+v", rows[0])
		}
		checkFirstInOrder(t, down.all(), 6)
		if d := b.Health().Outbox[2]; d.Err != nil || d.Published != 6 {
			t.Errorf("after the outage: %+v", d)
		}
	})
}

func TestARefusedMessageHoldsOnlyItsKey(t *testing.T) {
	t.Parallel()
	for name, refusal := range map[string]error{"ErrRejected": errRejected, "any error": errors.New("too large")} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEveryStore(t, func(t *testing.T, r *rig) {
				p := &topic{refuse: func(m *broker.Message) error {
					if string(m.Body) == "secret body" {
						return refusal
					}
					return nil
				}}
				var log bytes.Buffer
				b := r.newBox(&outbox.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
				b.add(order("secret key", "secret body"), order("secret key", "held"))
				stop := b.start(p)
				eventually(t, "a refusal", func() bool {
					b.add(order("B", "passes"))
					return r.awaitRows(2)[0].Attempts > 0
				})
				eventually(t, "a second attempt", func() bool { return r.rows()[0].Attempts > 1 })
				b.add(order("secret key", "held too"), order("C", "passes"))
				r.awaitRows(3)
				stop()
				if slices.ContainsFunc(p.bodies(), func(body string) bool { return body != "passes" }) {
					t.Fatalf("published %q", p.bodies())
				}
				if text := log.String(); strings.Count(text, "refused a message") != 1 || strings.Contains(text, "secret") {
					t.Errorf("log:\n%s", text)
				}
				rows := r.rows()
				if rows[0].Error != refusal.Error() || rows[1].Attempts != 0 || rows[1].Held == rows[0].RetryAt.IsZero() {
					t.Errorf("rows %+v", rows)
				}

				n, err := r.store.DiscardOutbox(t.Context(), driver.OutboxFilter{Refused: true}, 10)
				if n != 1 || err != nil {
					t.Fatalf("discarded %d, %v", n, err)
				}
				after := &topic{}
				b.start(after)
				after.want(t, "held", "held too")
			})
		})
	}
}

func TestARefusedMessageIsSentWhenTheCauseIsGone(t *testing.T) {
	t.Parallel()
	onEveryStore(t, func(t *testing.T, r *rig) {
		var created atomic.Bool
		b, p := r.newBox(nil), &topic{before: func(context.Context, []*broker.Message) error {
			if created.Load() {
				return nil
			}
			return errRejected
		}}
		b.add(numbered(9, 3)...)
		b.start(p)
		eventually(t, "three refusals", func() bool {
			backlog, err := r.store.CountOutbox(t.Context())
			return err == nil && backlog[0].Refused == 3
		})
		created.Store(true)
		r.awaitRows(0)
		checkFirstInOrder(t, p.all(), 9)
	})
}

// Another relay may refuse a row after this one has listed it, and an operator may then retry it.
func TestARowThatWasRefusedMeanwhileKeepsItsPlace(t *testing.T) {
	t.Parallel()
	r := sqlRig(t, openSQLite(t))
	b, p := r.newBox(&outbox.Config{BatchSize: 1}), &topic{}
	b.add(order("B", "first"), order("A", "1"), order("C", "between"), order("A", "2"))
	p.before = func(ctx context.Context, messages []*broker.Message) (err error) {
		switch string(messages[0].Body) {
		case "first":
			_, err = r.db.ExecContext(ctx, `update inbox_outbox set attempts = 1, retry_at = 9e15 where id = 2`)
		case "between":
			_, err = r.store.RetryOutbox(ctx, driver.OutboxFilter{}, 10)
		}
		return err
	}
	b.start(p)
	p.want(t, "first", "between", "1", "2")
}

func TestConfirmedMessagesOfAFailedCallAreNotResent(t *testing.T) {
	t.Parallel()
	r := sqlRig(t, openSQLite(t))
	b, p := r.newBox(nil), &topic{refuse: func(m *broker.Message) error {
		if string(m.Key) == "key-20" {
			return errRejected
		}
		return nil
	}}
	b.add(numbered(50, 50)...)
	b.start(p)
	r.awaitRows(1)
	if duplicates := checkFirstInOrder(t, p.all(), 49); duplicates > 0 {
		t.Errorf("%d duplicates", duplicates)
	}
}

// Each failure of a full queue takes a whole PublishTimeout, so the relay must need few to find the message.
func TestOneUnconfirmedMessageIsRefusedAfterTwoFailures(t *testing.T) {
	t.Parallel()
	r, failures := sqlRig(t, openSQLite(t)), 0
	b, p := r.newBox(nil), &topic{refuse: func(m *broker.Message) error {
		if string(m.Key) != "full" {
			return nil
		}
		failures++
		return errors.New("the queue is full")
	}}
	b.add(append(numbered(3, 1), order("full", ""))...)
	stop := b.start(p)
	eventually(t, "the refusal", func() bool { rows := r.rows(); return rows[len(rows)-1].Attempts > 0 })
	stop()
	if attempts := r.rows()[len(r.rows())-1].Attempts; failures != attempts+1 {
		t.Errorf("%d failures for %d attempts", failures, attempts)
	}
}

// Reads succeed meanwhile, which must not count as a recovery.
func TestAFailingWriteIsLoggedOnce(t *testing.T) {
	t.Parallel()
	r := sqlRig(t, openSQLite(t))
	r.exec(`create trigger deny before insert on inbox_outbox_leases begin select raise(fail, 'denied'); end`)
	var log bytes.Buffer
	var leases atomic.Int32
	o, err := outbox.New(countingStore{r.store.(*inboxsql.Store), &leases}, &outbox.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	noError(t, err)
	r.newBox(nil).add(order("A", "1"))
	p := &topic{}
	stop := background(t, func(ctx context.Context) error { return o.Run(ctx, map[string]broker.Publisher{"orders": p}) })
	eventually(t, "three failures", func() bool { return leases.Load() > 3 })
	r.exec(`drop trigger deny`)
	p.want(t, "1")
	eventually(t, "readiness", func() bool { return o.Health().Ready() })
	stop()
	if text := log.String(); strings.Count(text, "denied") != 1 || strings.Count(text, "works again") != 1 {
		t.Errorf("log:\n%s", text)
	}
}

type countingStore struct {
	*inboxsql.Store
	leases *atomic.Int32
}

func (s countingStore) LeaseOutbox(ctx context.Context, lease driver.OutboxLease, rows []driver.OutboxEntry) (driver.OutboxBatch, error) {
	s.leases.Add(1)
	return s.Store.LeaseOutbox(ctx, lease, rows)
}

func TestLaneReplacesTheKeyForOrdering(t *testing.T) {
	t.Parallel()
	var sizes []int
	b, p := sqlRig(t, openSQLite(t)).newBox(&outbox.Config{PublishTimeout: patience}), &topic{before: func(_ context.Context, messages []*broker.Message) error {
		sizes = append(sizes, len(messages))
		return nil
	}}
	routed := func(key, lane string) outbox.Message {
		return outbox.Message{Destination: "orders", Key: []byte(key), Lane: lane, Body: []byte(key + " " + lane)}
	}
	b.add(routed("created", "1"), routed("paid", "1"), routed("created", "2"), order("", "no key"), order("", "no key"))
	b.start(p)
	p.want(t, "created 1", "created 2", "no key", "no key", "paid 1")
	if !slices.Equal(sizes, []int{4, 1}) {
		t.Errorf("the calls had %v messages, want 4 and 1", sizes)
	}
}

func TestABatchIsLimitedInBytes(t *testing.T) {
	t.Parallel()
	var largest int
	b, p := sqlRig(t, openSQLite(t)).newBox(nil), &topic{before: func(_ context.Context, messages []*broker.Message) error {
		largest = max(largest, len(messages))
		return nil
	}}
	b.add(slices.Repeat([]outbox.Message{{Destination: "orders", Body: make([]byte, 900_000)}}, 6)...)
	b.start(p)
	if p.await(t, 6); largest != 4 {
		t.Errorf("the largest call had %d messages, want the 4 that fit into 4 MiB", largest)
	}
}

func TestAPanickingPublisherIsAnOutage(t *testing.T) {
	t.Parallel()
	var calls atomic.Int32
	b, p := sqlRig(t, openSQLite(t)).newBox(nil), &topic{before: func(context.Context, []*broker.Message) error {
		if calls.Add(1) == 1 {
			panic("nil map")
		}
		return nil
	}}
	b.add(order("A", "1"))
	b.start(p)
	p.want(t, "1")
}

func TestStop(t *testing.T) {
	t.Parallel()
	for name, confirms := range map[string]bool{"records a confirmation": true, "releases a batch that hangs": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := sqlRig(t, openSQLite(t))
			b := r.newBox(&outbox.Config{PublishTimeout: time.Hour})
			b.add(order("A", "1"), order("A", "2"))
			publishing := make(chan struct{})
			stop := b.start(publisherFunc(func(ctx context.Context, _ ...*broker.Message) error {
				close(publishing)
				for ctx.Err() == nil && (!confirms || b.Health().State != inbox.StateStopping) {
					<-time.After(time.Millisecond)
				}
				return ctx.Err()
			}))
			<-publishing
			if err := b.run(t.Context(), map[string]broker.Publisher{"orders": &topic{}}); err == nil {
				t.Error("a second Run returned nil")
			}
			stop()
			if h := b.Health(); h.State != inbox.StateStopped || r.rows()[0].Attempts != 0 {
				t.Errorf("health %+v, rows %+v", h, r.rows())
			}
			next := &topic{}
			b.start(next)
			if confirms {
				next.want(t, "2")
			} else {
				next.want(t, "1", "2")
			}
		})
	}
}
