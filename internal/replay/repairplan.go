package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/internal/text/timeinput"
)

// RepairRequest asks which keys a consumer has handled in a period, and whether their messages can run again.
type RepairRequest struct {
	PlanRequest
	// From and To bound the time of handling. To may be unset.
	From, To timeinput.Time
	// OnlySkipped selects the keys whose handler returned inbox.Skip.
	OnlySkipped bool
}

// RepairPlan is what a repair would do.
type RepairPlan struct {
	Consumer string    `json:"consumer"`
	Source   string    `json:"source"`
	From     time.Time `json:"handled_from"`
	To       time.Time `json:"handled_to"`
	// Handled counts the stored keys of the period, and Keys those of them that the repair takes.
	Handled int `json:"handled"`
	Keys    int `json:"keys"`
	// Workers counts Keys by the process that has handled them.
	Workers []WorkerKeys `json:"workers"`
	// Undone counts the consumer's undone keys that have not run again, whatever their period.
	Undone int `json:"undone"`
	// LeftOut names the keys that the conditions select, or may select, but that the repair cannot take.
	LeftOut KeyGroups `json:"left_out"`
	// Steps, OpenCalls and Outbox count what the undo would delete.
	Steps     int           `json:"steps"`
	OpenCalls int           `json:"open_calls"`
	Outbox    int           `json:"outbox"`
	Notes     display.Notes `json:"notes"`
	Found
}

// repairPlanner is the state of one call of PlanRepair.
type repairPlanner struct {
	*Engine
	*RepairRequest
	model  *consumerModel
	states keyStates
	plan   RepairPlan
	// lastOf has the last selected key of each broker key.
	lastOf map[string]*listedKey
}

// PlanRepair selects keys by their time of handling, and looks for their messages. It writes the keys only if a
// delivery would accept all those messages. It changes no offset, key or message.
func (e *Engine) PlanRepair(ctx context.Context, request *RepairRequest) (*RepairPlan, error) {
	p := &repairPlanner{Engine: e, RepairRequest: request, states: keyStates{e.Process, request.Inbox.Admin, request.Consumer.Name}, lastOf: map[string]*listedKey{}}
	p.plan = RepairPlan{Consumer: request.Consumer.Name, Source: request.Selection.Source.Text, LeftOut: KeyGroups{}, Notes: display.Notes{}}
	if err := p.setPeriod(); err != nil {
		return nil, err
	}
	output, err := openKeyOutput(request.KeysPath, request.KeysOutput)
	if err != nil {
		return nil, err
	}
	defer output.close()
	keys, err := p.selectKeys(ctx)
	if err == nil {
		err = p.foresee(ctx, keys)
	}
	if err != nil {
		return nil, request.Lanes.explain(err)
	}
	p.plan.Keys = len(keys)
	p.plan.Workers = countByWorker(keys)
	p.plan.Undone = p.states.noteUndone(ctx, &p.plan.Notes)
	switch {
	case len(keys) == 0 && p.plan.Undone > 0:
		return &p.plan, cli.NotFound("there is no key to undo, but an earlier repair is not complete")
	case len(keys) == 0:
		return &p.plan, cli.NotFound("there is nothing to repair")
	}
	if err := output.writePlan(keys); err != nil {
		return nil, err
	}
	return &p.plan, nil
}

func (p *repairPlanner) setPeriod() error {
	p.plan.From = p.From.At(p.Now).UTC()
	p.plan.To = p.Now.UTC()
	if to := p.To.At(p.Now); p.To.IsSet() && to.Before(p.Now) {
		p.plan.To = to.UTC()
	} else {
		p.plan.Notes.Add("WARNING: the period reaches up to now, so it includes all that a fixed handler has handled. End it with --handled-to.")
	}
	if !p.plan.From.Before(p.plan.To) {
		return cli.Usagef("--handled-from must be before --handled-to, and in the past")
	}
	return nil
}

// selectKeys returns the keys to repair, in the order in which their messages will run.
func (p *repairPlanner) selectKeys(ctx context.Context) (_ []*listedKey, err error) {
	if p.model, err = p.Consumer.readModel(ctx, p.Engine, p.Inbox.Admin); err != nil {
		return nil, err
	}
	handled, err := p.listHandled(ctx)
	if err != nil || len(handled) == 0 {
		return nil, err
	}
	selected, refusals, err := p.findMessages(ctx, handled)
	if err != nil {
		return nil, err
	}
	for _, k := range handled {
		if !k.isFound {
			selected = append(selected, k)
		}
	}
	statuses, err := p.states.read(ctx, selected)
	if err != nil {
		return nil, err
	}
	var keys []*listedKey
	for i := range statuses {
		k := statuses[i].listedKey
		if reason := p.whyLeftOut(&statuses[i]); reason != "" {
			p.plan.LeftOut.add(reason, k)
			continue
		}
		if err := refusals[k]; err != nil {
			return nil, fmt.Errorf("the replay would refuse the message of key %q: %w", k.MessageKey, err)
		}
		k.Worker = statuses[i].stored.Worker
		keys = append(keys, k)
	}
	return keys, nil
}

// listHandled returns the keys of the period, in the order of their handling.
func (p *repairPlanner) listHandled(ctx context.Context) (keys []*listedKey, err error) {
	err = p.WithTimeout(ctx, func(ctx context.Context) error {
		return p.Inbox.Admin.HandledKeys(ctx, p.Consumer.Name, p.plan.From, p.plan.To, func(handled *operations.HandledKey) error {
			p.plan.Handled++
			if p.OnlySkipped && handled.Skipped == "" {
				return nil
			}
			k := p.model.list(&handled.Record)
			k.Skipped = handled.Skipped
			keys = append(keys, k)
			return nil
		})
	})
	slices.SortFunc(keys, func(a, b *listedKey) int {
		return cmp.Or(a.HandledAt.Compare(b.HandledAt), cmp.Compare(a.MessageKey, b.MessageKey))
	})
	return keys, err
}

// findMessages returns the keys whose messages meet the conditions, and the errors with which a delivery would reject some of them.
func (p *repairPlanner) findMessages(ctx context.Context, handled []*listedKey) (selected []*listedKey, refusals map[*listedKey]error, err error) {
	lanes := &liveLanes{Engine: p.Engine, flags: &p.Lanes, source: p.Selection.Source}
	check, err := lanes.checkReplay(ctx, &p.PlanRequest)
	if err != nil {
		return nil, nil, fmt.Errorf("the replay would fail: %w", err)
	}
	finder := newKeyFinder(p.model, handled)
	input, err := p.Selection.openKeys(ctx, p.Engine, p.Now, finder, true)
	if err != nil {
		return nil, nil, err
	}
	defer func() { err = errors.Join(err, p.Close(ctx, input.source.Close)) }()
	err = lanes.open(ctx, p.model.reports, input)
	refusals = map[*listedKey]error{}
	for err == nil {
		var ds []*broker.Delivery
		ds, err = input.source.Receive(ctx, statusBatch/4)
		for _, d := range ds {
			k := input.selected.picked[d.Message].key
			selected = append(selected, k)
			p.inspect(k, d.Message)
			if refusal := check(d.Message); refusal != nil {
				refusals[k] = refusal
			}
		}
	}
	if err != io.EOF { //nolint:errorlint // The end of a Range is io.EOF itself; a wrapped one is a lost connection.
		return nil, nil, err
	}
	p.plan.Found = input.report()
	p.plan.Notes = append(p.plan.Notes, input.allNotes()...)
	p.plan.Notes = append(p.plan.Notes, p.Selection.Webhook.hints(handled)...)
	if !finder.onlyPlaces && !p.model.knowsFingerprint() {
		p.plan.Notes.Add("WARNING: without the consumer's --fingerprint, the plan takes the first message of each key, even if another body was handled.")
	}
	return selected, refusals, nil
}

// whyLeftOut returns "" for a key that the repair takes.
func (p *repairPlanner) whyLeftOut(s *keyStatus) keyState {
	switch {
	case s.state != notUndone:
		return s.state
	case !s.stored.UndoneAt.Before(p.plan.From):
		return repaired
	case WasCorrected(&s.stored):
		return corrected
	case !s.isFound:
		return s.whyMissing()
	}
	return ""
}
