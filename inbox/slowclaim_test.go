package inbox_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/inbox"
)

// A slow claim times out as if its key were held. Every message runs all the same, as long as
// one claim takes less than LockTimeout.
func TestSlowClaims(t *testing.T) {
	t.Parallel()
	const messages = 40
	for _, claimTime := range []time.Duration{250 * time.Millisecond, time.Second, 4 * time.Second} {
		for _, lanes := range []int{1, messages} {
			for _, batchSize := range []int{0, 50} {
				t.Run(fmt.Sprintf("%v, %d lanes, BatchSize %d", claimTime, lanes, batchSize), func(t *testing.T) {
					t.Parallel()
					synctest.Test(t, func(t *testing.T) {
						r := newRig(t)
						r.store.claimTime = claimTime
						var ids []string
						for i := range messages {
							ids = append(ids, fmt.Sprintf("lane%d-%d", i%lanes, i))
						}
						r.publish(ids...)
						began := time.Now()
						r.start(write, &inbox.Config{BatchSize: batchSize})
						r.drain()
						if took, limit := time.Since(began), 3*messages*claimTime; took > limit {
							t.Errorf("the messages took %v, want at most %v", took, limit)
						}
						_ = r.end()
						r.wantEffects(ids...)
						if counted, _ := r.seen.counted(); counted != 0 {
							t.Errorf("%d attempts counted", counted)
						}
					})
				})
			}
		}
	}
}
