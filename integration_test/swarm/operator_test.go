package swarm

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
)

// The operator follows the manual. An action may fail, as on a lock, and then promises nothing.

type period struct{ from, until time.Time }

// pause pauses a consumer or the outbox. A length of zero resumes it.
func (w *world) pause(name string, length time.Duration) {
	ctx := w.t.Context()
	w.notePause(name, period{})
	var stored driver.Pause
	var err error
	switch isOutbox := name == destination; {
	case length == 0 && isOutbox:
		_, err = w.admin.ResumeOutbox(ctx, name)
	case length == 0:
		_, err = w.admin.Resume(ctx, name)
	case isOutbox:
		stored, _, err = w.admin.PauseOutbox(ctx, name, length, "")
	default:
		stored, err = w.admin.Pause(ctx, name, length, "")
	}
	w.log.Info("FAULT", "kind", pauses, "of", name, "length", length, "error", err)
	if err == nil {
		w.notePause(name, period{time.Now(), stored.Until})
	}
}

func (w *world) notePause(name string, p period) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pauses[name] = p
}

func (p *process) checkNotPaused(r rule, name string, e *event) {
	p.w.mu.Lock()
	pause := p.w.pauses[name]
	p.w.mu.Unlock()
	inEffect := time.Since(pause.from) > 5*time.Second && time.Now().Before(pause.until)
	if inEffect && p.alive.Err() == nil {
		p.w.violates(r, e, "%s works for %s, %v into its pause", p.name, name, time.Since(pause.from))
	}
}

func (w *world) parked(state driver.ParkedState) []driver.ParkedRecord {
	rows := must(w.admin.ListParked(w.t.Context(), driver.ParkedFilter{State: state, Limit: 1000}))
	return slices.DeleteFunc(rows, func(row driver.ParkedRecord) bool { // A job is no event.
		return row.Consumer == jobName || row.Consumer == receiptJob || row.Consumer == scheduleName
	})
}

// onSomeRows applies an action to up to three parked rows.
func (w *world) onSomeRows(r *rand.Rand, action func(driver.ParkedRecord)) {
	rows := w.parked(pick(r, "", driver.ParkedDead))
	for range min(len(rows), 3) {
		action(pick(w.dice, rows...))
	}
}

// mayBeHandled reports whether the manual warns that a retry of the row can run an event again.
func (w *world) mayBeHandled(row driver.ParkedRecord) bool {
	repeatsWithOtherBody := w.has(newKey) && w.eventWithID(row.Message.ID).corrected.Load()
	conflictCanRun := row.Reason == inbox.ReasonConflict && (repeatsWithOtherBody || w.has(oldKey))
	return row.Reason == inbox.ReasonOutsideWindow || conflictCanRun
}

func (w *world) retry(row driver.ParkedRecord) {
	if w.mayBeHandled(row) {
		return
	}
	e := w.eventWithID(row.Message.ID)
	if !w.has(deadBlock) {
		e.leftLane.Store(true)
	}
	w.apply(operations.Retry, e, row)
}

func (w *world) discard(row driver.ParkedRecord) {
	e := w.eventWithID(row.Message.ID)
	w.apply(operations.Discard, e, row)
	w.noteIfDiscarded(e)
}

func (w *world) apply(action operations.Action, e *event, row driver.ParkedRecord) {
	w.checkReason(e, row)
	request := operations.BulkRequest{Action: action, IDs: []int64{row.ID}, Note: "test", Shown: row.UpdatedAt.Add(time.Millisecond)}
	request.Overtaken = w.dice.IntN(2) == 0
	result, err := w.admin.Apply(w.t.Context(), request)
	w.log.Info("OPERATOR", "action", action, "event", e, "row", row.ID, "state", row.State, "count", result.Count, "error", err)
}

// noteIfDiscarded requires from now on that an event does not run, if all that is left of it is a discarded row with its key.
func (w *world) noteIfDiscarded(e *event) {
	mayLackKey := e.badKey || e.metKeyBug.Load()
	copyHasOtherBody := e.corrected.Load() && w.has(deadCopies)
	if mayLackKey || w.parksWithoutMarker(e) || copyHasOtherBody {
		return
	}
	discarded := w.count(`select count(*) from inbox_parked where message_id = '%s' and state = 'discarded' and `+isNoCarrier, e.id())
	mayBeRunning := e.inProcess.Load() > 0 // See TestDiscardWhileProcessRuns.
	if discarded == 1 && !mayBeRunning && w.traces(e) == 1 {
		e.discarded.Store(true)
	}
}

func (w *world) correct(listed driver.ParkedRecord) {
	row, err := w.admin.GetParked(w.t.Context(), listed.ID)
	if err != nil || row.State != driver.ParkedDead || w.mayBeHandled(*row) {
		return
	}
	e := w.eventWithID(row.Message.ID)
	if e.metKeyBug.Load() {
		return // Its body is not at fault.
	}
	w.checkReason(e, *row)
	e.corrected.Store(true)
	e.leftLane.Store(true)
	err = w.admin.Correct(w.t.Context(), row, e.correctedBody())
	w.log.Info("OPERATOR", "action", corrections, "event", e, "row", row.ID, "error", err)
}

func (w *world) forget(e *event) {
	const ofKey = `(message_key = '%[1]s' or message_key like '%[1]s|%%')`
	e.forgotten.Store(true)
	newestRow := w.count(`select coalesce(max(id), 0) from inbox_parked`)
	sleep(w.t.Context(), time.Millisecond) // SQLite's clock has no finer unit.
	erased, err := w.admin.EraseAll(w.t.Context(), driver.EraseRequest{MessageKey: e.key, Prefix: true, Note: "test", Limit: 100}, nil)
	w.log.Info("OPERATOR", "action", erasures, "event", e, "erased", erased, "error", err)
	if err != nil || erased.Left || erased.Busy > 0 {
		return
	}
	if w.count(`select count(*) from inbox_parked where length(body) > 0 and `+ofKey+` and id <= %[2]d`, e.key, newestRow) > 0 {
		w.violates(forgetErases, e, "a parked body is left")
	}
	w.noteIfDiscarded(e)
}

// replayFrom delivers an event and a few later ones to their consumer, without waiting for the results.
func (w *world) replayFrom(first *event) {
	if w.queues[first.route] == nil {
		return
	}
	var messages []*broker.Message
	for _, e := range w.events[first.number:min(first.number+4, len(w.events))] {
		if e.route == first.route {
			e.leftLane.Store(true)
			e.replayed.Store(true)
			messages = append(messages, e.message())
		}
	}
	ctx, cancel := context.WithTimeout(w.t.Context(), w.scale(3*time.Second))
	defer cancel()
	request := operations.ReplayRequest{Consumer: string(first.route), Overtaken: true, Unordered: w.has(unordered, fedSource)}
	replay, err := w.admin.StartReplay(ctx, request)
	if err == nil {
		err = replay.Deliver(ctx, messages...)
	}
	w.log.Info("OPERATOR", "action", replays, "event", first, "messages", len(messages), "error", err)
}

// keepCopies is the queue for copies of dead letters.
func (w *world) keepCopies(messages []*broker.Message) error {
	w.mu.Lock()
	w.copies = append(w.copies, messages...)
	w.mu.Unlock()
	if w.during(brokerDown) {
		return errInjected
	}
	return nil
}

// redrive moves the copies back to their queues.
func (w *world) redrive() {
	if w.has(oldKey) {
		return // changing-the-key.md forbids it.
	}
	w.mu.Lock()
	copies := w.copies
	w.copies = nil
	w.mu.Unlock()
	for _, m := range copies {
		e := w.eventOf(m.Body)
		if queue := w.queues[e.route]; queue != nil {
			w.log.Info("OPERATOR", "action", "redrive", "event", e)
			e.leftLane.Store(true)
			queue.Publish(m)
		}
	}
}
