package broker_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/brokertest"
	"github.com/ackafter/ackafter/broker/memory"
)

// feedFrom is a client that hands over every message of q in its own goroutine.
func feedFrom(q *memory.Queue) *broker.FedSource {
	return broker.NewFedSource(func(ctx context.Context, feed *broker.Feed) error {
		settling := context.WithoutCancel(ctx)
		client := q.Source()
		defer client.Close(settling)
		var calls sync.WaitGroup
		defer calls.Wait()
		for {
			deliveries, err := client.Receive(ctx, 1)
			if err != nil {
				return err
			}
			d := deliveries[0]
			queued := &waitSignal{Context: ctx, waiting: make(chan struct{})}
			calls.Go(func() {
				if feed.Deliver(queued, d.Message, "") == nil { //nolint:contextcheck // It wraps ctx.
					_ = d.Ack(settling) // The rules notice a missing ack.
				} else {
					_ = d.Nack(settling, 0)
				}
			})
			select {
			case <-queued.waiting:
			case <-ctx.Done():
			}
		}
	}, nil)
}

// waitSignal tells when Deliver has begun to wait, which puts concurrent calls in order.
type waitSignal struct {
	context.Context
	once    sync.Once
	waiting chan struct{}
}

func (w *waitSignal) Done() <-chan struct{} {
	w.once.Do(func() { close(w.waiting) })
	return w.Context.Done()
}

func TestFedSourceConformance(t *testing.T) {
	t.Parallel()
	brokertest.Run(t, brokertest.Harness{
		Setup: func(testing.TB) brokertest.Queue {
			q := memory.New("orders", nil)
			return brokertest.Queue{
				Open:    func(context.Context) (broker.Source, error) { return feedFrom(q), nil },
				Publish: q.Publisher().Publish,
				Recall: func(_ context.Context, source broker.Source) error {
					source.(broker.FlowFollower).SetFlow(broker.FlowPaused)
					return nil
				},
			}
		},
		Without: []brokertest.Feature{
			brokertest.Lanes, // These rules hold several deliveries of a lane at once. See TestFeedLane.
			brokertest.Lose,  // A delivery is recalled instead.
			// The rest is up to the client.
			brokertest.NackDelay, brokertest.Attempts, brokertest.Competing, brokertest.Crash, brokertest.Cut, brokertest.Committed,
		},
		Timing: brokertest.Timing{Quiet: 20 * time.Millisecond, Idle: 20 * time.Millisecond},
	})
}
