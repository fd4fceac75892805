package replay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/internal/text/timeinput"
)

// RepairRequest asks to plan a repair, which runs handled keys again. At most one of HandledFrom, KeysPath, Undone and
// Conflicts selects the keys. If none is set, the plan takes the keys of all selected messages.
type RepairRequest struct {
	// PlanRequest says where the messages are. Conflicts and a keyed job need no source.
	PlanRequest
	Lanes Lanes
	// TakeBack names the function that reverses the wrong writes (see inbox.TakeBack), and may be empty. Reverted means
	// that the operator reverts the writes instead.
	TakeBack string
	Reverted bool

	// Each of these selects the keys to repair.
	HandledFrom, HandledTo timeinput.Time // those that were handled in this period
	KeysPath               string         // those that this file lists
	Undone                 bool           // those that "forget --undo" has deleted
	Conflicts              bool           // those for which the sender has sent a corrected message

	// OnlySkipped and Workers narrow the selection to the keys whose handler returned inbox.Skip, and to those of some processes.
	OnlySkipped bool
	Workers     []string
	// RepeatCalls accepts that pipelines make their recorded calls again.
	RepeatCalls bool
}

// RepairPlan is a stored plan, together with the planner's other findings. Its Repair has no ID if there is nothing to
// repair.
type RepairPlan struct {
	operations.Repair
	operations.Work
	// Workers counts the keys by the process that has handled them. Skipped counts the keys whose handler returned
	// inbox.Skip, which get no take-back.
	Workers map[string]int64 `json:"workers"`
	Skipped int64            `json:"skipped"`
	// LeftOut lists the keys that are selected, or may be, but that cannot be repaired.
	LeftOut KeyGroups     `json:"left_out"`
	Notes   display.Notes `json:"notes"`
	Found
}

// repairPlanner is the state of one call of PlanRepair.
type repairPlanner struct {
	*Engine
	*RepairRequest
	model  *consumerModel
	states keyStates
	// draft is the unfinished plan in the database. It first holds the selected keys (candidates), and then gets their
	// messages.
	draft *operations.RepairDraft
	plan  RepairPlan
	// windowStart is one retention before now: no key that was handled since then is purged. It is zero if keys never
	// expire.
	windowStart time.Time
	progressDue func() bool
}

// PlanRepair selects keys, finds their messages, and stores both as the consumer's repair. It changes no offset, key or message,
// and holds only one batch in memory. A plan that fails or is empty is deleted again. If there is nothing to repair, PlanRepair
// returns a cli.NotFound error together with the plan, which lists the keys that were left out.
func (e *Engine) PlanRepair(ctx context.Context, request *RepairRequest) (_ *RepairPlan, err error) {
	admin, consumer := request.Inbox.Admin, request.Consumer.Name
	p := &repairPlanner{Engine: e, RepairRequest: request, states: keyStates{e.Process, admin, consumer}, progressDue: e.ProgressTimer()}
	repair := operations.Repair{Consumer: consumer, TakeBack: request.TakeBack, Source: request.Selection.Source.Text}
	if request.Conflicts {
		repair.Source = "its conflicts"
	} else if request.readsKeptJobs() {
		repair.Source = "its keys"
	}
	p.plan = RepairPlan{Repair: repair, Workers: map[string]int64{}, LeftOut: KeyGroups{}, Notes: display.Notes{}}
	if p.model, err = p.Consumer.readModel(ctx, e, admin); err != nil {
		return nil, err
	}
	if err := p.checkTakeBack(); err != nil {
		return nil, err
	}
	if p.model.retention > 0 {
		p.windowStart = p.Now.Add(-p.model.retention)
	}
	if p.draft, err = e.Timed(ctx, func(ctx context.Context) (*operations.RepairDraft, error) { return admin.DraftRepair(ctx, repair) }); err != nil {
		return nil, err
	}
	if err = p.fill(ctx); err == nil && p.draft.Len() > 0 {
		// The draft is not discarded after an error of Finish, because its commit may have succeeded.
		if p.plan.Repair, err = e.Timed(ctx, p.draft.Finish); err != nil {
			return nil, err
		}
		return &p.plan, nil
	}
	_ = e.Close(ctx, p.draft.Discard) // If this fails, the next plan replaces the draft.
	if err != nil {
		return nil, request.Lanes.explain(err)
	}
	return &p.plan, cli.NotFound("there is nothing to repair")
}

// checkTakeBack rejects a plan whose period has not ended while a process still lacks the take-back, because that process
// will handle more keys wrongly.
func (p *repairPlanner) checkTakeBack() error {
	switch err := operations.CheckTakeBack(p.model.reports, p.TakeBack); {
	case err == nil: // Every running process has the take-back.
	case p.HandledTo.IsSet() && !p.HandledTo.At(p.Now).Before(p.Now): // The period has not ended.
		return fmt.Errorf("the plan would miss the keys that are still handled wrongly, because %w", err)
	default:
		p.plan.Notes.Add("WARNING: the run cannot start yet, because " + err.Error() + ". If that process has the wrong handler, plan again when it has stopped.")
	}
	return nil
}

// fill selects the keys, finds their messages and stores both in the draft.
func (p *repairPlanner) fill(ctx context.Context) (err error) {
	if p.Conflicts {
		err = p.addCorrections(ctx)
	} else if p.readsKeptJobs() {
		err = p.addKeptJobs(ctx)
	} else if err = p.propose(ctx); err == nil {
		err = p.findMessages(ctx)
	}
	switch {
	case err != nil:
		return err
	case p.plan.Calls > 0 && !p.RepeatCalls:
		return fmt.Errorf("the selected pipeline runs have recorded %s, which the repair would make again with the same step keys: "+
			"pass --repeat-calls if that does no harm", display.Plural(int64(p.plan.Calls), "external call"))
	}
	return p.dropCandidates(ctx)
}

// isByRange reports whether the keys to repair are those of the selected messages, because no other selection is set.
func (r *RepairRequest) isByRange() bool {
	return !r.HandledFrom.IsSet() && r.KeysPath == "" && !r.Undone && !r.Conflicts
}

// candidate is a key that is selected for the repair, with its current status in the database.
type candidate struct {
	operations.PlannedKey
	status operations.KeyStatus
}

// withStatuses reads the status of each key. If a key has a row, the row's description of the handled message replaces
// the one in keys.
func (p *repairPlanner) withStatuses(ctx context.Context, keys []operations.PlannedKey) ([]*candidate, error) {
	statuses, err := p.states.read(ctx, keys)
	all := make([]*candidate, len(statuses))
	for i, s := range statuses {
		c := &candidate{keys[i], s}
		if c.hasRow() {
			c.Fingerprint, c.MessageID, c.Source, c.Position = s.Fingerprint, s.MessageID, s.Source, s.Position
			// Without Config.EventTime, the row's event time is the broker's time of the message.
			if isBrokerTime := p.model.lacks("EventTime"); isBrokerTime {
				c.MessageTime = s.EventTime
			}
		}
		all[i] = c
	}
	return all, err
}

// hasRow reports whether the table inbox has a finished row for the key.
func (c *candidate) hasRow() bool { return !c.status.HandledAt.IsZero() }

// admits reports whether c is selected and can be repaired. If it is selected but cannot, admits adds it to the plan's
// LeftOut.
func (p *repairPlanner) admits(c *candidate) bool {
	if !p.selects(&c.status) {
		return false
	}
	reason := p.whyLeftOut(c)
	if reason != "" {
		p.plan.LeftOut.add(reason, &c.PlannedKey)
	}
	return reason == ""
}

// whyLeftOut returns why a key cannot be repaired, or "" if it can. keyReasonMeanings explains the reasons.
func (p *repairPlanner) whyLeftOut(c *candidate) keyReason {
	s := &c.status
	switch {
	case driver.ErasureCovers(s.ErasedAt, s.HandledAt):
		return erased
	case s.Unfinished:
		return unfinished
	case !c.hasRow() && s.Parked != "":
		return parked
	// A keyed job's key keeps the corrected arguments.
	case WasCorrected(s) && !p.Conflicts && !p.readsKeptJobs():
		return corrected
	// Nothing but the purge explains the missing row. Such a key is repaired only if the operator reverts its writes.
	// A correction needs the key's row even then.
	case !c.hasRow() && !p.isUndone(c) && (!p.Reverted || p.Conflicts):
		return purged
	case c.ranAgainSinceSelection():
		return handledAgain
	case p.TakeBack != "" && s.RepairedWith == p.TakeBack && !p.Conflicts:
		return repaired
	// The handler that ran already had the take-back, so it was the fixed version. An operator who names the keys or the
	// processes overrides this check.
	case p.HandledFrom.IsSet() && len(p.Workers) == 0 && slices.Contains(s.HandledWith, p.TakeBack):
		return fixed
	}
	return ""
}

// ranAgainSinceSelection reports whether the key's row is newer than the time with which the key was selected. That time
// may come from a key file, where a tool may have cut off the fraction of a second. So a smaller difference counts only
// if an undo lies between the two.
func (c *candidate) ranAgainSinceSelection() bool {
	selected, current := c.HandledAt, c.status.HandledAt
	wasUndoneSince := !c.status.UndoneAt.Before(selected)
	return !selected.IsZero() && current.After(selected) && (current.Sub(selected) >= time.Second || wasUndoneSince)
}

// isUndone reports whether the key lacks a row because an undo has deleted it. An undo that is older than the retention
// proves nothing, because the key may have run again and been purged.
func (p *repairPlanner) isUndone(c *candidate) bool {
	return !c.hasRow() && !c.status.UndoneAt.Before(c.HandledAt) && c.status.UndoneAt.After(p.windowStart)
}

// store adds the planned messages to the draft, and removes the dropped candidates from it.
func (p *repairPlanner) store(ctx context.Context, planned []operations.PlannedMessage, dropped []operations.PlannedKey) error {
	err := p.WithTimeout(ctx, func(ctx context.Context) error {
		return errors.Join(p.draft.Drop(ctx, dropped), p.draft.Add(ctx, planned, &p.plan.Work))
	})
	if p.progressDue() {
		_, _ = fmt.Fprintf(p.Stderr, "planned %s\n", display.Plural(p.draft.Len(), "key"))
	}
	return err
}

// dropCandidates removes the keys whose messages were not found, and adds them to the plan's LeftOut.
func (p *repairPlanner) dropCandidates(ctx context.Context) error {
	for {
		keys, err := p.Timed(ctx, p.draft.Candidates)
		if err != nil || len(keys) == 0 {
			return err
		}
		missing, err := p.withStatuses(ctx, keys)
		if err != nil {
			return err
		}
		for _, c := range missing {
			if p.admits(c) {
				p.plan.LeftOut.add(notInSource, &c.PlannedKey)
				p.Selection.Webhook.hint(c.Source, &p.plan.Notes)
			}
		}
		if err := p.store(ctx, nil, keys); err != nil {
			return err
		}
	}
}
