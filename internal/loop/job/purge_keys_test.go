package job

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/loop/pause"
)

// steadyStore has a key that expires in each millisecond.
type steadyStore struct {
	driver.Purger
	markedTo time.Time
}

func (s *steadyStore) Purge(_ context.Context, r driver.PurgeRequest) (driver.PurgeStep, error) {
	due := (time.Since(s.markedTo) - max(r.Grace, r.MinAge)).Milliseconds()
	n := max(min(int(due), r.Limit), 0)
	s.markedTo = s.markedTo.Add(time.Duration(n) * time.Millisecond)
	return driver.PurgeStep{Marked: n, Left: n > 0}, nil
}

func TestStepsStayLargeUnderSteadyTraffic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		store := &steadyStore{markedTo: time.Now()}
		var steps, marked int
		var purging sync.WaitGroup
		KeyPurger{
			Log: slog.New(slog.DiscardHandler), Gate: pause.New(pause.Config{}),
			Store: store, Every: time.Minute, Limit: 1000, Grace: time.Minute, MinPause: 10 * time.Millisecond,
			OnBacklog: func(bool) {},
			OnStep: func(step driver.PurgeStep, _ time.Duration, _ error) {
				steps++
				marked += step.Marked
			},
		}.Start(ctx, &purging)
		purging.Wait()
		if behind := time.Since(store.markedTo); marked < 500*steps || behind > 75*time.Second {
			t.Errorf("%d steps recorded %d keys, up to %v ago", steps, marked, behind)
		}
	})
}
