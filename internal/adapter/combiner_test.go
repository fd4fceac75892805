package adapter_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/internal/adapter"
)

// A request takes a second. The calls a, b and c arrive in this order, and b has a timeout.
func TestCombiner(t *testing.T) {
	t.Parallel()
	const ok, unsure, notSent = adapter.Confirmed, adapter.Unsure, adapter.NotSent
	for name, row := range map[string]struct {
		timeout  time.Duration
		bytes    int
		refuses  string
		requests []string // sorted
		want     [3]adapter.Status
	}{
		"shares":                {time.Hour, 1, "", []string{"a", "bc"}, [...]adapter.Status{ok, ok, ok}},
		"too large to share":    {time.Hour, 6, "", []string{"a", "b", "c"}, [...]adapter.Status{ok, ok, ok}},
		"one is refused":        {time.Hour, 1, "b", []string{"a", "b", "bc", "c"}, [...]adapter.Status{ok, notSent, ok}},
		"leaves before":         {500 * time.Millisecond, 1, "", []string{"a", "c"}, [...]adapter.Status{ok, notSent, ok}},
		"leaves during":         {1500 * time.Millisecond, 1, "", []string{"a", "bc"}, [...]adapter.Status{ok, unsure, unsure}},
		"leaves near an answer": {1950 * time.Millisecond, 1, "", []string{"a", "bc"}, [...]adapter.Status{ok, ok, ok}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			var requests []string
			c := adapter.Combiner[string]{Slots: 1, MaxItems: 10, MaxBytes: 10, Send: func(ctx context.Context, items []string) adapter.Results {
				mu.Lock()
				requests = append(requests, strings.Join(items, ""))
				mu.Unlock()
				if slices.Contains(items, row.refuses) {
					return adapter.Result{Err: errors.New("invalid"), Final: true}.Repeat(len(items))
				}
				select {
				case <-time.After(time.Second):
					return adapter.Result{Status: ok}.Repeat(len(items))
				case <-ctx.Done():
					return adapter.Result{Status: unsure, Err: ctx.Err()}.Repeat(len(items))
				}
			}}
			var got [3]adapter.Status
			var calls sync.WaitGroup
			for i, timeout := range []time.Duration{time.Hour, row.timeout, time.Hour} {
				calls.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					defer cancel()
					got[i] = c.Do(ctx, []string{"abc"[i : i+1]}, row.bytes)[0].Status
				})
				synctest.Wait()
			}
			calls.Wait()
			if slices.Sort(requests); got != row.want || !slices.Equal(requests, row.requests) {
				t.Errorf("%s: statuses %v after the requests %q, want %v after %q", name, got, requests, row.want, row.requests)
			}
		})
	}
}
