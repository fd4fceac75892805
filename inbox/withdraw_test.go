package inbox_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/sourcelink"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// groupSource is a source that can be withdrawn, as those for Kafka can.
type groupSource struct {
	broker.Source
	sourcelink.PresenceHandle
	presence sourcelink.PresenceSwitch
}

func (s *groupSource) Receive(ctx context.Context, limit int) ([]*broker.Delivery, error) {
	s.presence.Register(ctx)
	return s.Source.Receive(ctx, limit)
}

func TestSourceIsWithdrawnWithoutDatabase(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		wrapped, fromStart bool
	}{
		"later":          {},
		"from the start": {fromStart: true},
		"wrapped":        {wrapped: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				var down atomic.Bool
				down.Store(row.fromStart)
				r.store.fault = func(string, []string) error {
					if down.Load() {
						return errDown
					}
					return nil
				}
				member := r.runInGroup(row.wrapped)
				<-time.After(time.Second)
				down.Store(true)
				r.publish("a")
				if <-time.After(110 * time.Second); member.Withdrawn() {
					t.Error("the source is withdrawn before two minutes have passed")
				}
				if <-time.After(15 * time.Second); !member.Withdrawn() {
					t.Error("the source is not withdrawn after two minutes")
				}
				down.Store(false)
				if <-time.After(10 * time.Second); member.Withdrawn() {
					t.Error("the source is still withdrawn although the database is back")
				}
				r.drain()
				r.wantEffects("a")
				if err := r.end(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// runInGroup starts a consumer on a groupSource.
func (r *rig) runInGroup(wrapped bool) *sourcelink.PresenceSwitch {
	c, err := inbox.New(r.store, "billing", keyfunc.JSON("id"), write, &inbox.Config{Logger: testenv.Logger(r.t)})
	if err != nil {
		r.t.Fatal(err)
	}
	member := &groupSource{Source: r.queue.Source()}
	member.PresenceHandle = sourcelink.NewPresenceHandle(&member.presence)
	var source broker.Source = member
	if wrapped {
		source = struct{ broker.Source }{member}
	}
	ctx, stop := context.WithCancel(r.t.Context())
	r.stop = stop
	r.done = make(chan error, 1)
	go func() { r.done <- c.Run(ctx, source) }()
	return &member.presence
}
