package apptest

import (
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// This file lets simulated time pass, from one due item to the next. The type Harness is declared in harness.go.

// Advance lets time pass for schedules, timers, scheduled messages, retries, postponements, leases, timed pauses and the retention of
// keys. It goes from one due time to the next, and waits at each as Wait does. So what a handler schedules meanwhile also
// runs, if it is due within d. At the end it purges the expired keys. A negative d ends the test.
//
// It moves the clock of ackafter.Now forward, and the times in the tables of ackafter back. time.Now, the database's clock, the times of messages and your own
// tables stay as they are.
func (h *Harness) Advance(d time.Duration) {
	h.t.Helper()
	if d < 0 {
		h.must("Advance", fmt.Errorf("the duration %v must not be negative", d))
	}
	for left := d; ; {
		state, err := h.idleTables()
		if err != nil {
			h.must("Advance", fmt.Errorf("after %v of %v: %w", d-left, d, err))
		}
		if left <= 0 {
			break
		}
		step := h.untilNext(state, left)
		h.must("Advance", h.shift(step))
		left -= step
	}
	h.must("Advance", h.purge())
}

// untilNext returns the time until something is due, but at most limit. It is positive.
func (h *Harness) untilNext(state *tables, limit time.Duration) time.Duration {
	waits := []time.Duration{limit, state.untilSlot}
	for _, row := range state.parked {
		if row.state == driver.ParkedRetry {
			waits = append(waits, state.untilRetry(row))
		}
	}
	for _, timer := range state.timers {
		waits = append(waits, state.untilTimer(timer))
	}
	for _, p := range h.pauses {
		if !p.Until.IsZero() {
			waits = append(waits, max(p.Until.Sub(state.now), time.Microsecond))
		}
	}
	// Ignore what is already due: it is waiting for a pause to end or for an earlier message of its lane, and not for
	// time.
	return slices.Min(slices.DeleteFunc(waits, func(wait time.Duration) bool { return wait <= 0 }))
}

// purge deletes the expired keys. It needs no grace period, because the App is idle. As in production, the keys stay
// while a consumer is paused, because their duplicates may be waiting.
func (h *Harness) purge() error {
	if !h.link.parts.purges || slices.ContainsFunc(h.pauses, func(p driver.Pause) bool { return p.Consumer != "" }) {
		return nil
	}
	ctx, cancel := h.limited()
	defer cancel()
	for {
		step, err := h.store.Purge(ctx, driver.PurgeRequest{Limit: 1000, Worker: "apptest"})
		if err != nil || step.Busy || !step.Left {
			return err
		}
	}
}
