package replay

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/cli"
)

// slowQueue delivers one message a second.
type slowQueue struct {
	broker.Source
	left int
	body []byte
}

func (q *slowQueue) Receive(ctx context.Context, _ int) ([]*broker.Delivery, error) {
	if q.left == 0 {
		<-ctx.Done()
	}
	if err := cli.Sleep(ctx, time.Second); err != nil {
		return nil, err
	}
	q.left--
	return []*broker.Delivery{{Message: &broker.Message{Body: q.body}}}, nil
}

func (*slowQueue) Describe(context.Context) broker.Description { return broker.Description{Lag: 25} }

func TestUnselectedMessagesCountForAQueuesLimits(t *testing.T) {
	t.Parallel()
	conditions, err := ParseConditions([]string{"broker-key=k"})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		queue slowQueue
		note  string
		early bool
	}{
		{slowQueue{left: 20}, "About 5 more messages could not be read yet", false},
		{slowQueue{left: 2 * maxHeld}, "matched 0 of 10,000 messages", true},
		{slowQueue{left: 100, body: make([]byte, 1<<20)}, "matched 0 of 64 messages", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			var progress strings.Builder
			b := &Engine{Process: &cli.Process{Stderr: &progress, Clock: time.Now}}
			r := newOpenSource(b, &queueRange{Source: &c.queue, idle: 5 * time.Second}, conditions)
			if _, err := r.source.Receive(t.Context(), 10); !errors.Is(err, io.EOF) || r.endsEarly() != c.early {
				t.Errorf("ends with %v, early: %t", err, r.endsEarly())
			}
			notes := strings.Join(r.allNotes(), "\n")
			if !strings.Contains(notes, c.note) || !strings.Contains(progress.String(), "read 5 messages, 0 matched") {
				t.Errorf("notes %q, progress %q", notes, &progress)
			}
		})
	}
}
