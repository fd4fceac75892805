package cadence_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/internal/cadence"
)

func TestLoopsThatStartApartShareTheirTicks(t *testing.T) {
	t.Parallel()
	now := time.Now()
	tick := cadence.Next(now, time.Second)
	if !tick.After(now) || tick.Sub(now) > time.Second {
		t.Errorf("the next tick is in %v", tick.Sub(now))
	}
	for _, later := range []time.Duration{0, time.Millisecond, 999 * time.Millisecond} {
		if got := cadence.Next(tick.Add(later), time.Second).Sub(tick); got != time.Second {
			t.Errorf("%v after a tick, the next one follows that by %v", later, got)
		}
	}
}

func TestOnlyPeriodicCallsShareARound(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var g cadence.Group[int, int]
		failure := errors.New("the database is down")
		count := func(_ context.Context, requests []int) (int, error) { return len(requests), failure }
		var calls sync.WaitGroup
		for i := range 5 {
			calls.Go(func() {
				if n, err := g.Do(cadence.Periodic(t.Context(), time.Second), i, count); n != 5 || !errors.Is(err, failure) {
					t.Errorf("a round of %d calls has ended with %v", n, err)
				}
			})
		}
		synctest.Wait()
		began := time.Now()
		if n, _ := g.Do(t.Context(), 5, count); n != 1 || time.Since(began) > 0 {
			t.Errorf("an urgent call was one of %d, and has waited for %v", n, time.Since(began))
		}
		calls.Wait()
	})
}

func TestCallerThatStopsLeavesTheRoundToTheOthers(t *testing.T) {
	t.Parallel()
	for stopping := range 2 { // The first caller runs the round.
		synctest.Test(t, func(t *testing.T) {
			var g cadence.Group[int, []int]
			run := func(ctx context.Context, requests []int) ([]int, error) {
				if slices.Contains(requests, stopping) {
					<-ctx.Done()
				}
				return requests, ctx.Err()
			}
			var calls sync.WaitGroup
			for i := range 2 {
				calls.Go(func() {
					ctx, cancel := context.WithTimeout(cadence.Periodic(t.Context(), time.Second), time.Hour)
					defer cancel()
					if i == stopping {
						time.AfterFunc(time.Second, cancel)
					}
					got, err := g.Do(ctx, i, run)
					if i == stopping && !errors.Is(err, context.Canceled) || i != stopping && (err != nil || !slices.Equal(got, []int{i})) {
						t.Errorf("caller %d got %v and %v when caller %d stopped", i, got, err, stopping)
					}
				})
				synctest.Wait()
			}
			calls.Wait()
		})
	}
}

func TestOwnerWaitsForTheLastStep(t *testing.T) {
	t.Parallel()
	// Each step takes a second, and the third ends the loop.
	for stopAt, want := range map[time.Duration]int{500 * time.Millisecond: 0, 1500 * time.Millisecond: 1, 2500 * time.Millisecond: 1, time.Hour: 3} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), stopAt)
			defer cancel()
			var owner sync.WaitGroup
			steps := 0
			cadence.Repeat(ctx, &owner, time.Second, func() time.Duration {
				<-time.After(time.Second)
				if steps++; steps == 3 {
					return cadence.End
				}
				return time.Second
			})
			owner.Wait()
			if steps != want {
				t.Errorf("stopped at %v: %d steps have ended, want %d", stopAt, steps, want)
			}
		})
	}
}
