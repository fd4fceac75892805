package replay

import (
	"context"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// rangeKeys collects the handled keys of a plan by range. It lists each key once, because operators revert the writes of each line.
//
// Release 0.6.0 wrote such a list whatever a replay would do with it. So a key that a repair's plan would reject
// causes only a warning here.
type rangeKeys struct {
	request *PlanRequest
	model   *consumerModel
	states  keyStates
	check   func(*broker.Message) error // nil after its first error
	// pending are the messages that the planner has received and not yet reported.
	pending []*broker.Message
	listed  map[keyName]bool
	keys    []*listedKey
	notes   display.Notes
}

// collectKeys observes the messages that the planner receives. Pass its reports to add.
func (e *Engine) collectKeys(ctx context.Context, request *PlanRequest, planner *consumerPlanner, input *openSource) (*rangeKeys, error) {
	r := &rangeKeys{request: request, model: planner.model, states: keyStates{e.Process, request.Inbox.Admin, request.Consumer.Name}, listed: map[keyName]bool{}}
	lanes := &liveLanes{Engine: e, flags: &request.Lanes, source: request.Selection.Source}
	if err := lanes.open(ctx, planner.model.reports, input); err != nil {
		return nil, err
	}
	var err error
	r.check, err = lanes.checkReplay(ctx, request)
	r.noteRefusal(err)
	from := request.Selection.From
	start := from.At(request.Now)
	if isAge := !start.Equal(from.At(request.Now.Add(time.Second))); isAge {
		r.notes.Add("Replay with --keys, or with --from-time " + start.UTC().Format(time.RFC3339) + ": the same age would start later, and miss undone messages.")
	}
	input.selected.observe = func(ds []*broker.Delivery) {
		for _, d := range ds {
			r.pending = append(r.pending, d.Message)
		}
	}
	return r, nil
}

// checkReplay returns the check that a delivery would apply to each message.
func (l *liveLanes) checkReplay(ctx context.Context, plan *PlanRequest) (func(*broker.Message) error, error) {
	request := operations.ReplayRequest{Consumer: plan.Consumer.Name}
	l.configure(&request)
	return cli.Timed(ctx, l.Process, func(ctx context.Context) (func(*broker.Message) error, error) {
		return plan.Inbox.Admin.CheckReplay(ctx, request)
	})
}

func (r *rangeKeys) noteRefusal(err error) {
	if err != nil {
		r.check = nil
		r.notes.Add("WARNING: revert nothing yet, because a replay to the consumer would fail: " + r.request.Lanes.explain(err).Error())
	}
}

func (r *rangeKeys) add(outcome inbox.PlanOutcome, s *inbox.PlanSample) {
	m := r.pending[0]
	r.pending[0] = nil
	r.pending = r.pending[1:]
	if outcome != inbox.PlanReplay {
		return
	}
	k := r.model.list(s.First) // While the key changes, the row may have the previous key.
	if r.listed[k.name()] {
		return
	}
	r.listed[k.name()] = true
	r.keys = append(r.keys, k)
	k.BodySum = bodySum(m)
	if r.check != nil {
		r.noteRefusal(r.check(m))
	}
	switch {
	case hasRandomOutboxIDs(k.row, m):
		r.notes.Add(randomIDsWarning)
	case k.Position == nil && m.Position.Known, k.Source != m.Source && m.Source != "":
		r.notes.Add("WARNING: the consumer got some of these messages from another source. Replay them with --keys, or their outbox messages may get new ids.")
	}
	k.row = nil
}

// write leaves out the erased and the corrected keys, and completes the result.
func (r *rangeKeys) write(ctx context.Context, output *keyOutput, result *PlanResult) error {
	statuses, err := r.states.read(ctx, r.keys)
	if err != nil {
		return err
	}
	var keys []*listedKey
	var first, last time.Time
	for _, s := range statuses {
		if s.state == erased {
			result.LeftOut.add(erased, s.listedKey)
			continue
		}
		if WasCorrected(&s.stored) {
			result.LeftOut.add(corrected, s.listedKey)
			continue
		}
		s.Worker = s.stored.Worker
		if !s.stored.UndoneAt.IsZero() {
			r.notes.Add("WARNING: some keys were undone before, and have run again. A plan with --handled-from leaves out the repaired ones.")
		}
		keys = append(keys, s.listedKey)
		first = timestamp.Earliest(first, s.listedKey.HandledAt)
		last = timestamp.Latest(last, s.listedKey.HandledAt)
	}
	if err := output.writePlan(keys); err != nil {
		return err
	}
	written := "Wrote the keys of " + display.Plural(int64(len(keys)), "handled message") + "."
	if !first.IsZero() {
		written += fmt.Sprintf(" They ran from %s to %s; undo them only if you have reverted them all.", first.Format(display.MomentLayout), last.Format(display.MomentLayout))
	}
	r.notes.Add(written)
	if n := result.Report.Counts[inbox.PlanConflict]; n > 0 {
		r.notes.Add("Left out " + display.Plural(n, "conflict") + ": another body was handled under the key. If all are conflicts, check --fingerprint.")
	}
	r.states.noteUndone(ctx, &r.notes)
	result.Workers = countByWorker(keys)
	result.Notes = append(result.Notes, r.notes...)
	return nil
}
