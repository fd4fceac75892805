package inbox_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
)

// mostInASecond returns the highest number of the ascending times within one second.
func mostInASecond(times []time.Time) (most int) {
	first := 0
	for i, at := range times {
		for at.Sub(times[first]) >= time.Second {
			first++
		}
		most = max(most, i-first+1)
	}
	return most
}

func TestRateLimit(t *testing.T) {
	t.Parallel()
	for _, rate := range []int{5, 200} {
		t.Run(fmt.Sprint(rate), func(t *testing.T) {
			t.Parallel()
			withAndWithoutBatches(t, func(t *testing.T, r *rig) {
				f, begun := newFleet(r), time.Now()
				keys := f.backlog("order", 6*rate, 30)
				f.run(1, f.call, inbox.Config{RateLimit: float64(rate)})
				var requests sync.WaitGroup
				for i := range 2 * rate {
					keys = append(keys, fmt.Sprint("webhook", i))
					requests.Go(func() {
						if _, err := f.instances[0].Process(t.Context(), message(fmt.Sprint("webhook", i), "")); err != nil {
							t.Error(err)
						}
					})
				}
				requests.Wait()
				f.drain()
				f.wantEffects(keys...)
				f.wantOrder()
				all, calls := f.callsSince(begun)
				begins, _ := f.store.asked()
				if most, took := mostInASecond(all[0]), time.Since(begun); most > rate+rate/20 || took > 9*time.Second || begins > calls*3/2 {
					t.Errorf("up to %d calls a second; %d calls took %v and %d transactions", most, calls, took, begins)
				}

				begun = time.Now()
				f.queue.Rewind()
				if f.drain(); time.Since(begun) > time.Second {
					t.Errorf("the replays took %v", time.Since(begun))
				}
			})
		})
	}
}

func TestRateLimitCountsEachMessageOfABulk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(newRig(t))
		keys, begun := f.backlog("order", 1000, 1000), time.Now()
		f.startBulk(func(cfg *inbox.Config) (*inbox.Consumer[*fakeTx], error) {
			return inbox.NewBulk(f.store, "billing", keyfunc.JSON("id"), func(ctx context.Context, tx *fakeTx, ms []*inbox.Message) (err error) {
				for _, m := range ms {
					err = errors.Join(err, write(ctx, tx, m))
				}
				return err
			}, cfg)
		}, &inbox.Config{RateLimit: 100})
		f.drain()
		f.wantEffects(keys...)
		if took := time.Since(begun); took < 9*time.Second || took > 11*time.Second {
			t.Errorf("it took %v", took)
		}
		_ = f.end()
	})
}

func TestRateLimitHoldsNoTransaction(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(newRig(t))
		f.backlog("order", 10, 10)
		f.run(1, write, inbox.Config{RateLimit: 1.0 / 3600})
		<-time.After(time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := f.instances[0].Process(ctx, message("webhook", ""))
		if begins, _ := f.store.asked(); begins != 1 || !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "rate limit") {
			t.Errorf("%d transactions; Process: %v", begins, err)
		}
	})
}

func TestWorkersPerTenant(t *testing.T) {
	t.Parallel()
	withAndWithoutBatches(t, func(t *testing.T, r *rig) {
		f := newFleet(r)
		keys := f.backlog("hanging", 8, 8)
		release := make(chan struct{})
		f.run(1, func(ctx context.Context, tx *fakeTx, m *inbox.Message) error {
			if m.Tenant == "h" {
				<-release
			}
			return write(ctx, tx, m)
		}, inbox.Config{WorkersPerTenant: 2, Tenant: func(m *broker.Message) (string, error) { return string(m.Key[:1]), nil }})
		<-time.After(time.Second)
		others := f.backlog("other", 100, 10)
		<-time.After(time.Second)
		f.wantEffects(others...)
		if running := f.instances[0].Health().Handlers; len(running) != 2 {
			t.Errorf("running: %+v", running)
		}
		close(release)
		f.drain()
		f.wantEffects(append(keys, others...)...)
		f.wantOrder()
	})
}

// No caller waits for longer than the line in front of it takes.
func TestRateLimitServesProcessInOrder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(newRig(t))
		f.run(1, write, inbox.Config{RateLimit: 5})
		var callers sync.WaitGroup
		for caller := range 15 {
			callers.Go(func() {
				for i := range 20 {
					begun := time.Now()
					if _, err := f.instances[0].Process(t.Context(), message(fmt.Sprint(caller, "-", i), "")); err != nil || time.Since(begun) > 3500*time.Millisecond {
						t.Errorf("after %v: %v", time.Since(begun), err)
					}
				}
			})
		}
		callers.Wait()
	})
}
