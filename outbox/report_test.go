package outbox_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/outbox"
)

func TestRelayStates(t *testing.T) {
	t.Parallel()
	unreachable := errors.New("no route to host")
	for _, row := range []struct {
		name     string
		err      error
		messages int
		lasts    time.Duration
		want     driver.WorkState
	}{
		{"a lost broker", unreachable, 1, time.Minute, driver.Disconnected},
		{"no broker at the start", unreachable, 0, time.Minute, driver.Disconnected},
		{"a brief outage", unreachable, 1, 30 * time.Second, driver.Working},
		{"every message is refused", broker.ErrRejected, 5, 30 * time.Second, driver.Failing},
		{"one message is refused", broker.ErrRejected, 1, 30 * time.Second, driver.Working},
	} {
		inScaledTime(t, row.name, func(t *testing.T, r *rig) {
			var repaired atomic.Bool
			failure := func() error {
				if repaired.Load() {
					return nil
				}
				return row.err
			}
			var p broker.Publisher = publisherFunc(func(context.Context, ...*broker.Message) error { return failure() })
			if row.messages == 0 {
				p = outbox.Opener(func(context.Context) (broker.Publisher, error) { return &topic{}, failure() })
			}
			b := r.newBox(nil)
			for i := range row.messages {
				b.add(order(fmt.Sprint(i), "body"))
			}
			stop := b.start(p)
			want := func(state driver.WorkState) driver.Instance {
				t.Helper()
				reports, err := r.store.(driver.InstanceRecorder).Instances(t.Context(), "")
				noError(t, err)
				if work := b.Health().Work; work.State != state || reports[0].State != state {
					t.Errorf("it reports %+v, and Health has %+v; want %s", reports, work, state)
				}
				return reports[0]
			}
			<-time.After(row.lasts)
			if report := want(row.want); row.want != driver.Working && !strings.Contains(report.Error, row.err.Error()) {
				t.Errorf("the error is %q", report.Error)
			}
			repaired.Store(true)
			_, err := r.store.(driver.OutboxAdmin).RetryOutbox(t.Context(), driver.OutboxFilter{}, 10) // The database's clock is not scaled.
			noError(t, err)
			<-time.After(90 * time.Second)
			want(driver.Idle)
			stop()
			if work := b.Health().Work; work.State != driver.Stopped {
				t.Errorf("after the stop: %+v", work)
			}
		})
	}
}
