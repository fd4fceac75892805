package replay

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/operations"
)

// UndoResult says what an undo of a key file has done, or would do.
type UndoResult struct {
	operations.Repaired
	Skipped KeyGroups
}

// UndoKeys undoes the keys that are still as the plan saw them, in batches. It calls onBatch after each. With an error, it
// also returns what it has done.
func UndoKeys(ctx context.Context, p *cli.Process, admin *operations.Admin, f *KeyFile, dryRun bool, onBatch func(*UndoResult)) (*UndoResult, error) {
	u := &undoer{states: keyStates{p, admin, f.Consumer}, dryRun: dryRun}
	for batch := range slices.Chunk(slices.Concat(groupByTenantAndPlan(f.keys)...), statusBatch) {
		if err := u.undoBatch(ctx, batch); err != nil {
			return &u.result, err
		}
		onBatch(&u.result)
	}
	return &u.result, nil
}

type undoer struct {
	states keyStates
	dryRun bool
	result UndoResult
}

func (u *undoer) undoBatch(ctx context.Context, keys []*listedKey) error {
	statuses, err := u.states.read(ctx, keys)
	if err != nil {
		return err
	}
	var due []*listedKey
	for _, s := range statuses {
		if s.state == notUndone {
			s.HandledAt = s.stored.HandledAt // It has all digits.
			due = append(due, s.listedKey)
		} else {
			u.result.Skipped.add(s.state, s.listedKey)
		}
	}
	for _, group := range groupByTenantAndPlan(due) {
		if err := u.undo(ctx, group); err != nil {
			return err
		}
	}
	return nil
}

// undo takes keys of one tenant and plan in one transaction.
func (u *undoer) undo(ctx context.Context, keys []*listedKey) error {
	r := operations.UndoRequest{Consumer: u.states.consumer, Tenant: keys[0].Tenant, Plan: keys[0].Plan, HandledAt: map[string]time.Time{}, DryRun: u.dryRun}
	for _, k := range keys {
		r.MessageKeys = append(r.MessageKeys, k.MessageKey)
		r.HandledAt[k.MessageKey] = k.HandledAt
	}
	done, err := cli.Timed(ctx, u.states.Process, func(ctx context.Context) (operations.Repaired, error) { return u.states.admin.Undo(ctx, r) })
	sum := &u.result.Repaired
	sum.Keys += done.Keys
	sum.Steps += done.Steps
	sum.Outbox += done.Outbox
	sum.OpenCalls += done.OpenCalls
	if err != nil || done.Keys == len(keys) {
		return err
	}
	// Some keys have changed since their states were read.
	statuses, err := u.states.read(ctx, keys)
	for _, s := range statuses {
		if s.state != undone && s.state != notUndone {
			u.result.Skipped.add(s.state, s.listedKey)
		}
	}
	return err
}

// groupByTenantAndPlan returns the groups of keys that one call of Admin.Undo can take. Each group keeps its order.
func groupByTenantAndPlan(keys []*listedKey) (groups [][]*listedKey) {
	type scope struct{ tenant, plan string }
	index := map[scope]int{}
	for _, k := range keys {
		s := scope{k.Tenant, k.Plan}
		if _, isKnown := index[s]; !isKnown {
			index[s] = len(groups)
			groups = append(groups, nil)
		}
		groups[index[s]] = append(groups[index[s]], k)
	}
	return groups
}
