package replay

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

// KeySelection narrows "replay run" to the messages of a key file.
type KeySelection struct {
	File  *KeyFile
	Admin *operations.Admin
	// Tenant is the definition of the consumer's tenants, or empty.
	Tenant string
}

// KeyProgress says how far a command has come with the keys of a file.
type KeyProgress struct {
	Total int `json:"total"`
	// LeftOut are the keys that need nothing more, and Owed those for which the command fails.
	LeftOut KeyGroups `json:"left_out"`
	Owed    KeyGroups `json:"owed"`
	// ToCheck are keys that have run again, but perhaps with other outbox ids.
	ToCheck KeyGroups `json:"to_check"`
}

// unrepaired are the states of the keys whose messages have yet to run again.
var unrepaired = []keyState{notUndone, undone, purged, unrecorded}

// keyRun follows the keys of a file through one command.
type keyRun struct {
	*KeySelection
	// wanted are the states of the keys whose messages the command takes.
	wanted []keyState

	states  keyStates
	model   *consumerModel
	input   *openSource
	atStart []keyStatus
	taken   map[*listedKey]bool
}

// open opens the source for the keys that are wanted now.
func (r *keyRun) open(ctx context.Context, e *Engine, s *Selection, now time.Time) (_ *openSource, err error) {
	if r.File.Len() == 0 {
		return nil, cli.NotFound("the file of --keys has no key")
	}
	consumer := &Consumer{Name: r.File.Consumer, Tenant: r.Tenant, Fingerprint: FingerprintBody}
	if err := consumer.Check(); err != nil {
		return nil, err
	}
	if r.model, err = consumer.readModel(ctx, e, r.Admin); err != nil {
		return nil, err
	}
	r.states = keyStates{e.Process, r.Admin, r.File.Consumer}
	r.taken = map[*listedKey]bool{}
	if r.atStart, err = r.states.read(ctx, r.File.keys); err != nil {
		return nil, err
	}
	var keys []*listedKey
	for _, status := range r.atStart {
		if slices.Contains(r.wanted, status.state) {
			keys = append(keys, status.listedKey)
		}
	}
	if len(keys) == 0 { // The source may no longer exist.
		r.input = newOpenSource(e, new(partsRange), nil)
		return r.input, nil
	}
	r.input, err = s.openKeys(ctx, e, now, newKeyFinder(r.model, keys), false)
	return r.input, err
}

// stillWanted leaves out the messages whose keys have run or were erased since the start. A nil keyRun wants all.
func (r *keyRun) stillWanted(ctx context.Context, ds []*broker.Delivery) (wanted []*broker.Delivery, err error) {
	if r == nil {
		return ds, nil
	}
	keys := make([]*listedKey, len(ds))
	for i, d := range ds {
		keys[i] = r.input.selected.picked[d.Message].key
	}
	statuses, err := r.states.read(ctx, keys)
	for i, status := range statuses {
		r.taken[status.listedKey] = true
		if slices.Contains(r.wanted, status.state) {
			wanted = append(wanted, ds[i])
		}
	}
	return wanted, err
}

func (r *keyRun) newProgress() *KeyProgress {
	return &KeyProgress{Total: r.File.Len(), LeftOut: KeyGroups{}, Owed: KeyGroups{}, ToCheck: KeyGroups{}}
}

// checkFound returns an error unless the command has taken the message of each wanted key.
func (r *keyRun) checkFound() (*KeyProgress, error) {
	progress := r.newProgress()
	for _, s := range r.atStart {
		switch {
		case !slices.Contains(r.wanted, s.state):
			progress.LeftOut.add(s.state, s.listedKey)
		case !r.taken[s.listedKey]:
			progress.Owed.add(s.whyMissing(), s.listedKey)
		}
	}
	return progress, progress.err("found no message for %s of %s")
}

// checkHandled returns an error unless each key has run again, or is erased.
func (r *keyRun) checkHandled(ctx context.Context) (*KeyProgress, error) {
	statuses, err := r.awaitParked(ctx)
	if err != nil {
		return nil, err
	}
	progress := r.newProgress()
	for i := range statuses {
		s := &statuses[i]
		wasGone := r.atStart[i].state == purged || r.atStart[i].state == unrecorded
		hasJustRun := wasGone && !s.stored.HandledAt.IsZero()
		switch {
		case s.state == handledAgain, hasJustRun:
			if s.ranFromDuplicate() && r.model.lacks("EventTime") { // With that setting, duplicates derive the same ids.
				progress.ToCheck.add(byDuplicate, s.listedKey)
			}
		case s.state == erased:
			progress.LeftOut.add(erased, s.listedKey)
		default:
			progress.Owed.add(r.whyOwed(s), s.listedKey)
		}
	}
	return progress, progress.err("the repair is not complete for %s of %s")
}

// awaitParked reads the states of all keys. It gives a live duplicate, which was parked behind the replayed messages, some time to run.
func (r *keyRun) awaitParked(ctx context.Context) ([]keyStatus, error) {
	const patience, interval = 5 * time.Second, 500 * time.Millisecond
	isPending := func(s keyStatus) bool {
		return s.state == undone && (s.stored.Parked == driver.ParkedWaiting || s.stored.Parked == driver.ParkedRetry)
	}
	for start := r.states.Clock(); ; {
		statuses, err := r.states.read(ctx, r.File.keys)
		if err != nil || !slices.ContainsFunc(statuses, isPending) || r.states.Clock().Sub(start) > patience {
			return statuses, err
		}
		if err := r.states.Wait(ctx, interval); err != nil {
			return nil, err
		}
	}
}

// ranFromDuplicate reports whether the key's row is of another delivery than the one that the plan saw.
func (s *keyStatus) ranFromDuplicate() bool {
	line := &s.KeyLine
	row := &s.stored
	switch {
	case line.Source == "":
		return false
	case line.Source != row.Source:
		return true
	case line.Position != nil:
		return row.Position != broker.At(*line.Position)
	}
	return line.MessageID != row.MessageID
}

func (r *keyRun) whyOwed(s *keyStatus) keyState {
	switch {
	case s.state == notUndone, s.state == byOtherPlan, s.state == changed:
		return s.state
	case s.stored.Parked == driver.ParkedDead:
		return dead
	case s.stored.Parked == driver.ParkedDiscarded:
		return discarded
	case s.stored.Parked != "":
		return parked
	case !slices.Contains(r.wanted, s.state):
		return s.state
	case r.taken[s.listedKey]:
		return notRun
	}
	return s.whyMissing()
}

func (p *KeyProgress) err(format string) error {
	if p.Owed.Len() == 0 {
		return nil
	}
	return fmt.Errorf(format, display.Grouped(int64(p.Owed.Len())), display.Plural(int64(p.Total), "key"))
}
