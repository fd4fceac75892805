package swarm

import (
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
)

// isNoCarrier leaves out the rows in which a replay has stored its messages.
const isNoCarrier = `message_key not like 'invalid:%%00000000000000000000'`

// traces counts the effects and the parked rows of an event, in one snapshot.
func (w *world) traces(e *event) int {
	return w.count(`select (select count(*) from effects where event = %d) + (select count(*) from inbox_parked where message_id = '%s' and `+isNoCarrier+`)`, e.number, e.id())
}

// checkStored requires that an event is handled or parked.
func (w *world) checkStored(r rule, e *event) {
	if w.traces(e) == 0 {
		w.violates(r, e, "it is neither handled nor parked")
	}
	if e.route != viaPipeline {
		return
	}
	isParked := w.count(`select count(*) from inbox_parked where message_id = '%s'`, e.id()) > 0
	if !isParked && !e.calls.areComplete() {
		w.violates(r, e, "its pipeline is neither finished nor parked")
	}
}

func (w *world) registersCallback(r *run) bool {
	return w.has(afterCommit) && r.event.route != viaClaim
}

func (w *world) checkCallback(r *run) {
	if r.calledBack.Swap(true) {
		w.violates(runsAfterCommit, r.event, "run %d is called back again", r.number)
	}
	if !w.hasCommitted(r.event, r.number) {
		w.violates(runsAfterCommit, r.event, "run %d has not committed", r.number)
	}
}

// checkReason requires that a dead letter has the cause that its reason names.
func (w *world) checkReason(e *event, row driver.ParkedRecord) {
	if row.State != driver.ParkedDead {
		return
	}
	var hasCause bool
	switch row.Reason {
	case inbox.ReasonAttempts:
		// In real time a handler can time out by itself. A message whose connection keeps breaking uses attempts too.
		hasUncountedFailures := !w.simulated || w.has(brokenLinks) || e.replayed.Load() || e.repair.Load() != nil
		hasCause = hasUncountedFailures || int(e.failures.Load()) >= w.config.Retry.MaxAttempts
	case inbox.ReasonPermanent:
		correctionWasRefused := e.corrected.Load() && w.has(newKey, keyBug)
		lostStepResults := e.route == viaPipeline && e.forgotten.Load()
		filterFailedInProcess := e.metKeyBug.Load() && w.has(processCalls, webhooks)
		hasCause = e.permanent.Load() || correctionWasRefused || lostStepResults || filterFailedInProcess
	case inbox.ReasonInvalidKey:
		conflictUnderBothKeys := e.contested.Load() && w.has(oldKey) // The retry of one dead letter names the other.
		hasCause = e.badKey || e.metKeyBug.Load() || w.parksWithoutMarker(e) || conflictUnderBothKeys
	case inbox.ReasonConflict:
		hasCause = e.contested.Load() || e.corrected.Load()
	case inbox.ReasonOutsideWindow:
		hasCause = w.has(purge) && row.UpdatedAt.Sub(e.at) >= w.config.Retention*9/10
	case inbox.ReasonProcessDied:
		hasCause = w.has(crashes, restores)
	}
	if !hasCause {
		w.violates(deadAfterMaxAttempts, e, "it is dead after %d failures: %s: %.200s", e.failures.Load(), row.Reason, row.Error)
	}
}

func (w *world) isOrdered(e *event) bool {
	return e.lane != "" && !w.has(unordered) && !e.leftLane.Load() && !w.parksWithoutMarker(e)
}

// checkHistory runs after all processes have stopped.
func (w *world) checkHistory(drained bool) {
	committed := w.committedRuns()
	handled := w.checkOnce(committed)
	w.checkRuns(committed)
	for _, row := range w.parked("") {
		e := w.eventWithID(row.Message.ID)
		w.log.Info("PARKED", "event", e, "row", row.ID, "state", row.State, "reason", row.Reason, "error", row.Error)
		w.checkReason(e, row)
		handlerFailed := row.Reason == inbox.ReasonAttempts || row.Reason == inbox.ReasonPermanent
		mayHaveSecondRow := e.repair.Load() != nil || e.metKeyBug.Load() || e.corrected.Load() || w.has(oldKey)
		if handled[e] && handlerFailed && !mayHaveSecondRow && e.route != viaPipeline {
			w.violates(parkedOrHandled, e, "it has an effect and row %d", row.ID)
		}
	}
	if !drained {
		return
	}
	for _, e := range w.events {
		if mayBeRefused := e.route == viaHTTP || e.route == viaClaim; !mayBeRefused {
			w.checkStored(writesHappenOnce, e)
		}
		w.checkRepaired(e)
	}
	w.checkReports()
	if w.has(jobs) {
		w.checkJobs(committed)
	}
	if w.has(keyedJobs) {
		w.checkReceipts(committed)
	}
	if w.has(schedules) {
		w.checkSlots()
	}
	if w.has(relay) {
		w.checkOutbox(committed)
		w.checkReceiver()
	}
}

// committedRuns returns the runs with an effect, in the order of their writes.
func (w *world) committedRuns() (committed []*run) {
	rows, err := w.db.QueryContext(w.t.Context(), `select run from effects order by seq`)
	if err != nil {
		w.t.Fatal(err)
	}
	defer rows.Close()
	for rows.Next() {
		var number int
		if err := rows.Scan(&number); err != nil {
			w.t.Fatal(err)
		}
		committed = append(committed, w.runs[number])
	}
	if err := rows.Err(); err != nil {
		w.t.Fatal(err)
	}
	return committed
}

// checkOnce returns the handled events.
func (w *world) checkOnce(committed []*run) map[*event]bool {
	handled := map[*event]bool{}
	repaired := map[*event]bool{}
	taken := map[*subject]bool{}
	for _, r := range committed {
		e := r.event
		switch {
		case r.isRepair && !repaired[e]:
			repaired[e] = true
			e.owesRun.Store(false)
		case handled[e] && !w.aliasMayExpire(e):
			w.violates(writesHappenOnce, e, "run %d has committed too", r.number)
		case handled[e]:
			e.sendsAgain.Store(true)
		case taken[e.subject] && !w.keyMayExpire(e):
			w.violates(firstWriteStands, e, "run %d has committed a second body", r.number)
		}
		handled[e] = true
		taken[e.subject] = true
	}
	return handled
}

func (w *world) keyMayExpire(e *event) bool {
	usesOrders := e.route == viaBroker || e.route == viaWebhook
	return usesOrders && w.has(purge)
}

// aliasMayExpire reports whether a limit of inbox.Config.PreviousKey applies: the row of a previous key expires with its
// first event, and the old release then runs the later ones.
func (w *world) aliasMayExpire(e *event) bool {
	return w.keyMayExpire(e) && w.has(oldKey) && e.contested.Load()
}

func (w *world) checkRuns(committed []*run) {
	mayLoseCallbacks := w.has(crashes, restores, brokenLinks, databaseDown) || w.config.ShutdownTimeout < 0
	lastInLane := map[string]int{}
	for _, r := range committed {
		e := r.event
		if r.failed.Load() {
			w.violates(failedRunRollsBack, e, "run %d has committed", r.number)
		}
		if e.discarded.Load() && !w.aliasMayExpire(e) {
			w.violates(discardStopsMessage, e, "run %d has committed", r.number)
		}
		if w.registersCallback(r) && !r.calledBack.Load() && !mayLoseCallbacks {
			w.violates(runsAfterCommit, e, "run %d was never called back", r.number)
		}
		if w.isOrdered(e) {
			if e.number < lastInLane[e.lane] {
				w.violates(lanesKeepOrder, e, "it ran after e%d", lastInLane[e.lane])
			}
			lastInLane[e.lane] = e.number
		}
	}
}
