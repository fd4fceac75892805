package sources_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/rabbitmq"
)

// A stream is read again, from an offset and from a time: what was handled before is
// a replay, and nothing is missing. A consumer that stops goes on where it was.
func TestRabbitStreamReplay(t *testing.T) {
	t.Parallel()
	half := kit.Sized(250, 5000)
	all := 2 * half
	r := kit.NewRabbitLine(t, "stream")
	r.Publish(0, half)

	// read runs a consumer until it is at an offset or beyond.
	read := func(from rabbitmq.Stream, to int) (c *kit.RabbitRun, position int) {
		c = r.Start(kit.Effect, nil, &rabbitmq.Config{Stream: &from})
		kit.Eventually(t, 2*time.Minute, fmt.Sprintf("it is at %d", to), func() bool { return c.Source.Stats().Position >= int64(to) })
		c.Stop(t)
		if c.Attempts() != 0 || c.Source.Stats().Epochs != 1 {
			t.Errorf("%d failed attempts; %+v", c.Attempts(), c.Source.Stats())
		}
		offset, known := c.Source.Position()
		if !known {
			t.Error("the position is not known")
		}
		return c, int(offset)
	}
	c, position := read(rabbitmq.Stream{}, half/2)
	first := c.Count(inbox.FirstAttempt)
	if n := c.Count(inbox.Replay); n != 0 || position > first || r.Effects() != first {
		t.Errorf("%d effects, %d first attempts and %d replays up to %d", r.Effects(), first, n, position)
	}

	// The protocol has whole seconds only.
	second := time.Now().Truncate(time.Second).Add(2 * time.Second)
	<-time.After(time.Until(second))
	r.Publish(half, half)
	c, end := read(rabbitmq.Stream{Start: rabbitmq.StreamOffset, Offset: int64(position)}, all)
	// What was done beyond the position comes again.
	if rest, again := c.Count(inbox.FirstAttempt), c.Count(inbox.Replay); rest != all-first || again != first-position || end != all {
		t.Errorf("%d first attempts and %d replays from %d to %d, after %d", rest, again, position, end, first)
	}
	kit.OnceEach(t, r.Pool, all)
	if n := kit.Count(t, r.Pool, "select count(*) from inbox where source = $1 and message_key = 'm-' || position", "rabbitmq:"+r.Queue); n != all {
		t.Errorf("%d rows tell the offset, want %d", n, all)
	}

	c, _ = read(rabbitmq.Stream{Start: rabbitmq.StreamOffset, Offset: int64(half) + 7}, all)
	if first, replays := c.Count(inbox.FirstAttempt), c.Count(inbox.Replay); first != 0 || replays != half-7 {
		t.Errorf("from an offset: %d first attempts and %d replays, want 0 and %d", first, replays, half-7)
	}
	c, _ = read(rabbitmq.Stream{Start: rabbitmq.StreamTimestamp, Time: second}, all)
	if first, replays := c.Count(inbox.FirstAttempt), c.Count(inbox.Replay); first != 0 || replays < half || replays >= all {
		t.Errorf("from a time: %d first attempts and %d replays, want 0 and at least %d", first, replays, half)
	}
	kit.OnceEach(t, r.Pool, all)
}
