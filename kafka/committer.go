package kafka

import (
	"context"
	"errors"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/internal/adapter"
	"github.com/ackafter/ackafter/internal/retry"
)

// committer commits the offsets of one generation: periodically, on kick and on flush. It sends one
// request at a time, so that offsets arrive in order.
type committer struct {
	inflight *inflight
	interval time.Duration // 0: only when kicked
	backoff  retry.Backoff
	kicked   chan struct{} // signals a kick

	// send commits the offsets and stores each result in its item.
	send func(ctx context.Context, items []commitItem) error
	// failed is called after each failure, with the number of consecutive failures.
	failed func(attempt int, err error)
	// done is called after each success.
	done func()
}

// kick requests a commit before the next interval. It does not block.
func (c *committer) kick() {
	adapter.Notify(c.kicked)
}

// run commits until stop ends or the generation is over, which it returns as an error. Only hard cancels
// a request in progress, because a canceled commit could still arrive after a newer one.
func (c *committer) run(stop, hard context.Context) error {
	var tick <-chan time.Time
	if c.interval > 0 {
		t := time.NewTicker(c.interval)
		defer t.Stop()
		tick = t.C
	}
	for {
		select {
		case <-stop.Done():
			return nil
		case <-tick:
		case <-c.kicked:
		}
		if err := c.flush(stop, hard); isOver(err) {
			return err
		}
	}
}

// flush commits the pending offsets. It retries until it succeeds, a context ends, or the generation is
// over.
func (c *committer) flush(stop, hard context.Context) error {
	for {
		items := c.inflight.uncommitted()
		if len(items) == 0 {
			return nil
		}
		err := c.send(hard, items)
		c.inflight.wasCommitted(items)
		if err == nil {
			c.backoff.Reset()
			c.done()
			continue
		}
		c.failed(c.backoff.Tries()+1, err)
		if isOver(err) || hard.Err() != nil || !c.backoff.Sleep(stop) {
			return err
		}
	}
}

// isOver reports whether err means that the member's generation has ended.
func isOver(err error) bool {
	return errors.Is(err, kafkago.IllegalGeneration) ||
		errors.Is(err, kafkago.UnknownMemberId) ||
		errors.Is(err, kafkago.FencedInstanceID)
}
