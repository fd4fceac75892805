package connbudget_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/internal/connbudget"
)

// load is a consumer whose workers hold a slot, and then work without one.
type load struct {
	workers   int
	hold, gap time.Duration
}

// share runs the loads for 30 s of scaled time on a pool of four, and returns the transactions of each.
func share(t *testing.T, loads ...load) []int {
	t.Helper()
	const size = 4
	done := make([]int, len(loads))
	synctest.Test(t, func(t *testing.T) {
		var b connbudget.Budget
		var mu sync.Mutex
		var workers sync.WaitGroup
		open := 0
		note := func(consumer, change int) {
			mu.Lock()
			defer mu.Unlock()
			done[consumer] += max(change, 0)
			open += change
			if open == size {
				t.Error("no connection is left for a handler")
			}
		}
		ctx, stop := context.WithCancel(t.Context())
		for i, l := range loads {
			for range l.workers {
				workers.Go(func() {
					user := connbudget.With(ctx, connbudget.Use{Owner: fmt.Sprint(i), Background: true})
					for ctx.Err() == nil {
						slot, err := b.Enter(user, size)
						if err != nil {
							return
						}
						note(i, 1)
						<-time.After(l.hold)
						note(i, -1)
						slot.Leave()
						<-time.After(l.gap)
					}
				})
			}
			synctest.Wait()
		}
		<-time.After(30 * time.Second)
		stop()
		workers.Wait()
	})
	return done
}

func TestShares(t *testing.T) {
	t.Parallel()
	slow := load{3, 3 * time.Second, time.Millisecond}
	quick := load{3, 10 * time.Millisecond, time.Millisecond}
	oneLane := load{1, 9 * time.Millisecond, time.Millisecond}
	rare := load{1, time.Millisecond, 5 * time.Second}
	for name, c := range map[string]struct {
		loads []load
		least []int
	}{
		"a quick consumer beside a slow one": {[]load{slow, quick}, []int{10, 2400}},
		"with one lane":                      {[]load{slow, oneLane}, []int{18, 2400}},
		"all but one slot are lent":          {[]load{slow, rare}, []int{20, 6}},
		"more consumers than slots":          {[]load{slow, slow, slow, quick}, []int{5, 5, 5, 1000}},
	} {
		done := share(t, c.loads...)
		for i := range done {
			if done[i] < c.least[i] {
				t.Errorf("%s: %v transactions, want at least %v", name, done, c.least)
			}
		}
	}
}

func TestNoPartTakesEverySlot(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ size, others, workers, want int }{
		{size: 4, want: 3}, {size: 4, others: 2, want: 2}, {size: 2, others: 2, want: 1},
		{size: 12, others: 1, want: 10}, {size: 12, others: 50, want: 9}, {size: 12, others: 2, workers: 12, want: 12},
	} {
		synctest.Test(t, func(t *testing.T) {
			var b connbudget.Budget
			for _, background := range []bool{false, true} {
				b.Expect(connbudget.Use{Owner: "slow", Background: background})
				for i := range c.others {
					b.Expect(connbudget.Use{Owner: fmt.Sprint(i), Background: background})
				}
			}
			<-time.After(2 * time.Hour)
			got := 0
			for range c.size {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				if _, err := b.Enter(connbudget.With(ctx, connbudget.Use{Owner: "slow", Workers: c.workers}), c.size); err == nil {
					got++
				}
				cancel()
			}
			if got != c.want {
				t.Errorf("%+v: got %d slots", c, got)
			}
		})
	}
}

// smallPool is a pool of four that serves an endpoint and the consumers a, b and c.
type smallPool struct {
	*testing.T
	connbudget.Budget
}

func onSmallPool(t *testing.T, test func(*smallPool)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := &smallPool{T: t}
		for _, name := range []string{"endpoint", "a", "b", "c"} {
			p.Expect(connbudget.Use{Owner: name, Background: name != "endpoint"})
		}
		test(p)
	})
}

// enter fails the test unless the part gets a slot within a second exactly if that is wanted.
func (p *smallPool) enter(part string, want bool) connbudget.Slot {
	p.Helper()
	ctx, cancel := context.WithTimeout(p.Context(), 2*time.Second)
	defer cancel()
	slot, err := p.Enter(connbudget.With(ctx, connbudget.Use{Owner: part, Background: part != "endpoint"}), 4)
	if (err == nil) != want {
		p.Errorf("%s got a slot: %v, want %v", part, err == nil, want)
	}
	return slot
}

func TestHangingConsumerLeavesASlotToTheOthers(t *testing.T) {
	t.Parallel()
	onSmallPool(t, func(p *smallPool) {
		p.enter("a", true)
		p.enter("a", false)
		p.enter("b", true)
		p.enter("c", false)
		p.enter("endpoint", true)
	})
}

func TestLoneBusyConsumerHasAllWorkersSlots(t *testing.T) {
	t.Parallel()
	onSmallPool(t, func(p *smallPool) {
		p.enter("a", true).Leave()
		first := p.enter("a", true)
		p.enter("a", true)
		p.enter("a", false)
		// Both handlers hang, so the others share the requests' slot.
		<-time.After(10 * time.Second)
		for _, part := range []string{"b", "endpoint", "c", "endpoint"} {
			p.enter(part, true).Leave()
		}
		// The first slot that comes back is the requests' again.
		p.enter("b", true)
		first.Leave()
		p.enter("a", false)
		p.enter("c", false)
		p.enter("endpoint", true)
	})
}

func TestSlowConsumerKeepsItsSlotBetweenMessages(t *testing.T) {
	t.Parallel()
	onSmallPool(t, func(p *smallPool) {
		slow := p.enter("b", true)
		<-time.After(30 * time.Second)
		slow.Leave()
		<-time.After(time.Minute)
		p.enter("a", true).Leave()
		p.enter("a", true)
		p.enter("a", false)
		p.enter("b", true)
		p.enter("endpoint", true)
	})
}
