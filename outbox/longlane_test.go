package outbox_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/ackafter/ackafter/broker"
)

// The lane has 16,384 messages, which is more than a scan lists.
func TestALongLaneDelaysNoOtherLane(t *testing.T) {
	t.Parallel()
	onEveryStore(t, func(t *testing.T, r *rig) {
		b := r.newBox(nil)
		b.add(order("long", ""))
		for i := range 14 {
			r.exec(fmt.Sprintf(`insert into inbox_outbox (destination, lane, message_id, broker_key, created_at)
select destination, lane, concat(id, '-%d'), broker_key, created_at from inbox_outbox`, i))
		}
		b.add(order("short", "1"), order("short", "2"), order("short", "3"))
		var mu sync.Mutex
		var long int
		var short []string
		done := make(chan struct{})
		stop := b.start(publisherFunc(func(_ context.Context, messages ...*broker.Message) error {
			mu.Lock()
			defer mu.Unlock()
			for _, m := range messages {
				if string(m.Key) == "short" {
					if short = append(short, string(m.Body)); len(short) == 3 {
						close(done)
					}
				} else if len(short) < 3 {
					long++
				}
			}
			return nil
		}))
		<-done
		stop()
		if long > 6000 || !slices.Equal(short, []string{"1", "2", "3"}) {
			t.Errorf("%q were sent after %d messages of the long lane", short, long)
		}
	})
}
