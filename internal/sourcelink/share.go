package sourcelink

import (
	"context"

	"github.com/ackafter/ackafter/broker"
)

// Sharer is the consumer's side of Share. Its methods may be called concurrently.
type Sharer interface {
	// Begin turns on a strict form of pacing. See lanes.Queue.Spare.
	Begin()
	// ReturnWaiting nacks the deliveries that have not started, if they have waited too long for a worker. It nacks
	// only whole lanes, and only if mayReturn agrees. That gets a lane's first delivery and their number, and must not
	// call the Sharer.
	ReturnWaiting(mayReturn func(first *broker.Delivery, n int) bool)
	// Slow returns the deliveries that have started a while ago, and are running or wait for another attempt.
	Slow() []*broker.Delivery
}

// Share is like Compete, for a source that fetches quickly and at no cost for a message's attempts. The consumer that
// called Receive then fetches slow messages only for free workers, and can give back those that wait. Share returns nil
// if there is no such consumer.
func Share(ctx context.Context) Sharer {
	l, ok := linkOf(ctx)
	if !ok || l.Sharer == nil {
		return nil
	}
	l.Sharer.Begin()
	return l.Sharer
}
