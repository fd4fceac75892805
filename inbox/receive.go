package inbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/internal/lanes"
	"github.com/ackafter/ackafter/inbox/internal/pause"
	"github.com/ackafter/ackafter/internal/retry"
)

// closedCheckInterval is how often a paused Run checks whether someone else has closed its source.
const closedCheckInterval = time.Second

// suspendAfter is how long a pause other than an operator's lasts before the source is suspended, which may
// cost a rebalance and a delivery of each held message. It is longer than the time between two probes.
const suspendAfter = 30 * time.Second

// receive moves deliveries from the source into the queue until Run stops. A pause ends the Receive in
// progress, so that the source stops fetching.
func (r *runner[Tx]) receive() {
	if source, ok := r.src.(broker.Suspender); ok {
		defer source.Suspend()
	}
	for r.waitToReceive() {
		ctx, cancel := r.c.gate.UntilPause(r.soft)
		for ok := true; ok; ok = ctx.Err() == nil && !r.c.gate.Paused() {
			r.receiveOnce(ctx)
		}
		cancel()
	}
}

// waitToReceive waits at the gate. It returns false when Run stops.
func (r *runner[Tx]) waitToReceive() bool {
	since := time.Now()
	for r.soft.Err() == nil {
		ctx, cancel := context.WithTimeout(r.soft, closedCheckInterval)
		ok := r.c.gate.Wait(ctx, pause.Receive)
		cancel()
		if ok {
			return true
		}
		if source, ok := r.src.(broker.HealthReporter); ok && errors.Is(source.Health(), broker.ErrClosed) {
			r.softStop(broker.ErrClosed)
		}
		if source, ok := r.src.(broker.Suspender); ok && r.isLongPause(since) {
			source.Suspend()
		}
	}
	return false
}

// isLongPause reports whether a pause that has kept Run from receiving since the given time is worth
// suspending the source.
func (r *runner[Tx]) isLongPause(since time.Time) bool {
	if slices.ContainsFunc(r.c.gate.Pauses(), func(p Pause) bool { return p.Reason == PauseOperator }) {
		return true
	}
	if time.Since(since) < suspendAfter {
		return false
	}
	if _, down := r.c.gate.Database(); down != nil {
		return true
	}
	// The workers may take every turn at the gate, to probe with messages that Run already holds.
	health := r.c.Health()
	probedLately := time.Since(health.LastSuccess) < suspendAfter || time.Since(health.LastError) < suspendAfter
	return r.c.gate.Probing() && !probedLately
}

// receiveOnce receives as many messages as the queue has room for.
func (r *runner[Tx]) receiveOnce(ctx context.Context) {
	room, ok := r.queue.Room(ctx)
	if !ok {
		return
	}
	if gate := r.c.gate; gate.Probing() {
		// Brokers limit how long and how often they lend a message, so take only the one that a probe needs now.
		if room = 1; r.queue.HasReady() || !gate.Allows(pause.Receive) {
			retry.Sleep(ctx, retry.MinBackoff)
			return
		}
	}
	deliveries, err := r.src.Receive(ctx, room)
	r.enqueue(deliveries)
	switch {
	case err == nil && len(deliveries) > 0:
	case err == nil:
		retry.Sleep(ctx, retry.MinBackoff) // The source breaks its contract: avoid a busy loop.
	case ctx.Err() != nil: // If the source has failed too, it says so again.
	case errors.Is(err, broker.ErrClosed):
		r.softStop(err)
	default:
		r.fail(fmt.Errorf("receive: %w", err))
	}
}

// enqueue queues new deliveries, except those that the filter rejects.
func (r *runner[Tx]) enqueue(deliveries []*broker.Delivery) {
	incoming := make([]lanes.Incoming[*task], 0, len(deliveries))
	for _, d := range deliveries {
		t := r.c.newTask(d.Message, d)
		switch {
		case t.filtered() && t.deadLetter == 0:
			r.ackFiltered(t)
			continue
		case t.filtered(): // It is a copy, whose dead letter a worker retries.
			t.redriven = Filtered
		case r.health.noteKey(t.keyErr == nil):
			r.log.LogAttrs(r.hard, slog.LevelError, "inbox: no message has had a valid key, all become dead letters: is the key function right?",
				slog.String("key", r.c.key.Definition()), slog.Int("messages", manyInvalidKeys), slog.Any("error", t.keyErr))
		}
		incoming = append(incoming, lanes.Incoming[*task]{Lane: d.Lane, Value: t, Size: d.Message.Size()})
	}
	r.queue.PutAll(incoming)
	r.watchRecalls(deliveries)
}
