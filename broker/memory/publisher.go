package memory

import (
	"context"
	"fmt"

	"github.com/ackafter/ackafter/broker"
)

// publisher is the sending end of a queue.
type publisher struct{ queue *Queue }

var _ broker.Publisher = publisher{}

// Publisher returns a broker.Publisher for the queue. It differs from Queue.Publish in two ways. The
// queue always sets Source and Position, as a broker does. A call publishes nothing and returns an error
// if a message is nil or ctx is canceled; the error then wraps ctx's. It never blocks, needs no Close
// and may be used concurrently.
func (q *Queue) Publisher() broker.Publisher { return publisher{q} }

// Publish implements broker.Publisher.
func (p publisher) Publish(ctx context.Context, messages ...*broker.Message) error {
	if len(messages) == 0 {
		return nil
	}
	copies := make([]*broker.Message, len(messages))
	for i, m := range messages {
		if m == nil {
			return fmt.Errorf("memory: publish to %q: message %d is nil", p.queue.name, i)
		}
		c := *m
		c.Source = ""
		c.Position = broker.Position{}
		c.DeduplicationID = ""
		copies[i] = &c
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("memory: publish to %q: %w", p.queue.name, err)
	}
	p.queue.Publish(copies...)
	return nil
}
