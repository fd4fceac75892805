package replay

import (
	"context"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// This file plans the repair of a keyed job or a schedule. It needs no source, because each key keeps its job. repairPlanner is
// declared in repairplan.go.

func (r *RepairRequest) readsKeptJobs() bool { return r.Selection.Source.Text == "" && !r.Conflicts }

// addKeptJobs selects the keys, and gives each the job that it keeps.
func (p *repairPlanner) addKeptJobs(ctx context.Context) error {
	isKeyed, err := p.Timed(ctx, func(ctx context.Context) (bool, error) { return p.Inbox.Admin.IsKeyedJob(ctx, p.Consumer.Name) })
	switch {
	case err != nil:
		return err
	case !isKeyed:
		return cli.Usagef("SOURCE is missing: only a job with a Key and a schedule keep their messages, and %q is neither", p.Consumer.Name)
	case p.isByRange() || p.Undone:
		return cli.Usagef("without a SOURCE, select the keys with --handled-from and --handled-to, or --keys: a purged or undone key keeps no arguments, so add its job again")
	}
	counts := newSelectionCounts(p.Selection.Conditions)
	for err = p.propose(ctx); err == nil; {
		var keys []operations.PlannedKey
		if keys, err = p.Timed(ctx, p.draft.Candidates); len(keys) == 0 {
			break
		}
		err = p.addJobsOf(ctx, keys, &counts)
	}
	if len(p.Selection.Conditions) > 0 {
		p.plan.Where = &counts
	}
	p.plan.Notes = append(p.plan.Notes, counts.notes()...)
	return err
}

// addJobsOf plans or drops each of some candidates.
func (p *repairPlanner) addJobsOf(ctx context.Context, keys []operations.PlannedKey, counts *selectionCounts) error {
	candidates, err := p.withStatuses(ctx, keys)
	if err != nil {
		return err
	}
	jobs, err := p.Timed(ctx, func(ctx context.Context) ([]sqlstore.KeptJob, error) { return p.draft.KeptJobs(ctx, keys) })
	if err != nil {
		return err
	}
	var planned []operations.PlannedMessage
	var dropped []operations.PlannedKey
	for i, c := range candidates {
		job := jobs[i]
		isSelected := job.Message == nil || counts.count(p.Selection.Conditions, job.Message)
		switch {
		case !isSelected || !p.admits(c):
		case job.Message == nil:
			p.plan.LeftOut.add(noArguments, &c.PlannedKey)
		default:
			m := p.planned(c, job.Message, job.Lane)
			m.RanAt = job.RanAt
			m.Overtaken = m.Lane != "" // Any later job of the lane may have run.
			planned = append(planned, m)
			continue
		}
		dropped = append(dropped, c.PlannedKey)
	}
	return p.store(ctx, planned, dropped)
}
