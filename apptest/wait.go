package apptest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file decides when the App has nothing left to do. The type Harness is declared in harness.go.

// Wait returns when nothing is left to do: each message is handled, parked for later or a dead letter, the outbox is
// published, and the jobs that are due have run. Work that an operator has paused does not count. Call it after the test
// has committed a transaction of its own, or has used package inboxadmin. The other methods wait by themselves.
func (h *Harness) Wait() {
	h.t.Helper()
	h.must("Wait", h.settle())
}

func (h *Harness) settle() error {
	_, err := h.idleTables()
	return err
}

// idleTables waits until the App has nothing left to do, and returns the parked messages and timers that the database then holds.
// Before it returns, it delivers each newly handled message a second time, to check that the consumer recognizes the duplicate.
//
// The App signals each step of its work. An inspection that finds no work counts only if no signal has arrived during it, so
// each iteration first discards the old signal.
func (h *Harness) idleTables() (*tables, error) {
	ctx, cancel := h.limited()
	defer cancel()
	var lastBusy []string
	for {
		select {
		case <-h.link.changed:
		default:
		}
		state, busy, err := h.look(ctx)
		switch {
		case ctx.Err() != nil:
			return nil, stillBusy(slices.Concat(h.link.runningHandlers(), lastBusy, h.link.progress()))
		case err != nil:
			return nil, err
		case len(busy) > 0:
			lastBusy = busy
			select {
			case <-h.link.changed:
			case <-h.stopped:
			case <-ctx.Done():
			}
		case len(h.link.changed) == 0:
			for _, d := range h.link.takeHandled() {
				if err := h.repeatMessage(d); err != nil {
					return nil, err
				}
			}
			return state, nil // The duplicates have added no work, so the state is still current.
		}
	}
}

// progress returns lines for the error after a timeout, one for each consumer that has handled several messages during the
// wait. They help the user to distinguish an App that keeps making work for itself from one that is stuck.
func (l *link) progress() (texts []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	counts := map[string]int{}
	for _, d := range l.handled {
		counts[d.Consumer]++
	}
	for consumer, n := range counts {
		if n > 1 {
			texts = append(texts, fmt.Sprintf("%q has handled %d messages meanwhile: if each causes the next, give that one a delay", consumer, n))
		}
	}
	return texts
}

func stillBusy(busy []string) error {
	slices.Sort(busy)
	return fmt.Errorf("%w, and the App is still busy:\n\t%s", errTimeout, strings.Join(slices.Compact(busy), "\n\t"))
}

// look describes the App's unfinished work in busy, which is empty if there is none. It releases the retries and timers whose
// simulated delay is over, and wakes the consumers and the outbox, so that the test need not wait for their next poll. Work moves
// between memory and the database, so look checks memory both before and after it reads the tables.
func (h *Harness) look(ctx context.Context) (_ *tables, busy []string, err error) {
	select {
	case <-h.stopped:
		return nil, nil, errors.Join(errors.New("the App has stopped"), h.runErr)
	default:
	}
	if h.link.started() == nil {
		return nil, []string{"the consumers have not started"}, nil
	}
	if busy = h.busyInMemory(); len(busy) > 0 {
		return nil, busy, nil
	}
	if err := h.followPauses(ctx); err != nil {
		return nil, nil, err
	}
	var untilSlot time.Duration
	if makeSlots := h.link.parts.app.MakeSlots; makeSlots != nil {
		if untilSlot, err = makeSlots(ctx); err != nil {
			return nil, nil, err
		}
	}
	state, err := h.readTables(ctx)
	if err == nil {
		state, err = h.thaw(ctx, state)
	}
	if err != nil {
		return nil, nil, err
	}
	state.untilSlot = untilSlot
	return state, slices.Concat(h.wakeForParked(state), h.wakeForOutbox(state), h.busyInMemory()), nil
}

// busyInMemory describes the messages that a source has no ack for, or that a consumer has queued. Those of a paused consumer
// count only while a worker has them.
func (h *Harness) busyInMemory() (busy []string) {
	for name, s := range h.link.parts.sources {
		if n := s.lag(); n > 0 && !h.isPaused(name) {
			busy = append(busy, fmt.Sprintf("%q has not acked %d of its messages", name, n))
		}
	}
	for name, loops := range h.link.parts.loops {
		for _, loop := range loops {
			if held, taken := loop.Held(); taken > 0 || held > 0 && !h.isPaused(name) {
				busy = append(busy, fmt.Sprintf("%q holds %d of its messages in memory", name, held))
			}
		}
	}
	return busy
}

// wakeForParked makes each consumer poll at once if it has a parked message that can run and is not paused. It describes that work.
func (h *Harness) wakeForParked(state *tables) (busy []string) {
	for name, loops := range h.link.parts.loops {
		if row := state.firstRunnable(name, loops[0].Order()); row != nil && !h.isPaused(name) {
			busy = append(busy, fmt.Sprintf("a parked message of %q is due, with %s", name, keyText(row.tenant, row.key)))
			loops[0].PollParked()
		}
	}
	return busy
}

// wakeForOutbox wakes the outbox if a timer is due, or if a destination that is not paused has messages. It describes that work.
func (h *Harness) wakeForOutbox(state *tables) (busy []string) {
	for _, timer := range state.timers {
		if state.untilTimer(timer) <= 0 {
			busy = append(busy, fmt.Sprintf("a timer of %q is due", timer.destination))
		}
	}
	for _, destination := range state.queued {
		job, isJob := h.link.parts.app.Jobs[destination]
		if paused := isJob && h.isPaused(job) || h.link.isPaused(destination); !paused {
			busy = append(busy, fmt.Sprintf("the outbox has messages for %q", destination))
		}
	}
	if len(busy) > 0 {
		h.link.parts.app.WakeOutbox()
	}
	return busy
}
