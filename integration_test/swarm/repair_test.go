package swarm

import (
	"time"

	"github.com/ackafter/ackafter/internal/operations"
)

// repair undoes an event's first run by a plan, sends the event again, and repeats the undo. The effect of that run stays.
func (w *world) repair(e *event) {
	if e.route != viaBroker || e.undos.Load() > 0 || e.contested.Load() || e.corrected.Load() {
		return
	}
	ctx := w.t.Context()
	request := operations.UndoRequest{Consumer: string(viaBroker), HandledAt: map[string]time.Time{}}
	err := w.admin.HandledKeys(ctx, request.Consumer, e.at.Add(-time.Second), time.Now(), func(k *operations.HandledKey) error {
		if k.MessageID == e.id() {
			request.Tenant = k.Tenant
			request.MessageKeys = []string{k.MessageKey}
			request.HandledAt[k.MessageKey] = k.ProcessedAt
		}
		return nil
	})
	if err != nil || len(request.MessageKeys) == 0 {
		return
	}
	e.leftLane.Store(true)
	e.undos.Store(1)
	sleep(ctx, time.Millisecond) // SQLite's clock has no finer unit.
	done, err := w.admin.Undo(ctx, request)
	w.log.Info("OPERATOR", "action", repairs, "event", e, "undone", done.Keys, "error", err)
	e.owesRun.Store(done.Keys > 0)
	w.send(e)
	sleep(ctx, w.scale(100*time.Millisecond))
	if again, err := w.admin.Undo(ctx, request); err == nil && again.Keys > 0 {
		if done.Keys > 0 {
			w.violates(writesHappenOnce, e, "a repeated undo has taken its key again")
		}
		w.send(e)
	}
}

// checkRepaired requires that an undone event has run again or is parked, unless another operator's action has stopped it.
func (w *world) checkRepaired(e *event) {
	if !e.owesRun.Load() || e.forgotten.Load() || e.contested.Load() {
		return
	}
	if w.count(`select count(*) from inbox_parked where message_id = '%s'`, e.id()) == 0 {
		w.violates(repairRunsAgain, e, "it has not run since its undo")
	}
}
