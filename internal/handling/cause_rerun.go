package handling

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
)

// In a repair, an operator runs a fixed handler again for a key that is already handled. A take-back, which is a
// function of the application, first reverses the wrong writes. The first run has already sent its outbox messages and
// set its timers, so this file lets package outbox decide what the second run may send.

// Rerun limits what a handler sends when a repair runs it for the second time. Set the exported fields before its first use.
// Its methods may be called concurrently.
type Rerun struct {
	// Resend has the destinations to which the operator allows sending again. HasList is false if the operator has
	// given no list yet.
	Resend  []string
	HasList bool
	// WasUndone means that an operator's undo of the key has deleted the timers and the scheduled messages of the first
	// run.
	WasUndone bool
	// MessageKey is the key under which the first run has stored its timers and scheduled messages. Empty: the
	// message's own key.
	MessageKey string
	// Scheduled has the destinations of the first run's scheduled messages that still wait, by id. It may be nil.
	Scheduled map[string]string
	// WasSkipped means that the first run has returned inbox.Skip, usually before it has set a timer.
	WasSkipped bool
	// Restores has the timers that the take-back has canceled in an earlier transaction, as in a pipeline. It is too late to
	// reject that take-back, so the handler really sets these timers.
	Restores []Timer

	mu        sync.Mutex
	unlisted  map[string]bool // the destinations that the handler has used while HasList is false
	unmatched map[string]bool // the destinations for which it has scheduled an id that is not in Scheduled
	matched   map[string]bool // the ids that it has scheduled or that the take-back has canceled
	canceled  map[Timer]bool  // the timers that the take-back has canceled, and not set again
	unknownID error
	lost      error
}

// Timer names a timer by its job's destination and its id, or a scheduled message by its id alone. Its JSON is a stored
// format.
type Timer struct {
	Destination string `json:"destination"`
	ID          string `json:"id"`
}

// SetRerun makes r the run of a repair. Call it before the handler.
func (r *Run) SetRerun(rerun *Rerun) {
	rerun.unlisted, rerun.unmatched, rerun.matched = map[string]bool{}, map[string]bool{}, map[string]bool{}
	rerun.canceled = map[Timer]bool{}
	for _, timer := range rerun.Restores {
		rerun.matched[timer.ID] = true
	}
	r.rerun = rerun
}

// Rerun returns the limits of the repair that r belongs to. It returns nil outside a repair, and during a take-back,
// whose messages are sent as in a live run.
func (r *Run) Rerun() *Rerun {
	if r == nil || r.rerun == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.reverted != "" {
		return nil
	}
	return r.rerun
}

// NoteCanceled records that a Cancel has deleted a timer or a scheduled message. It does nothing outside a repair.
func (r *Run) NoteCanceled(timer Timer) {
	if r == nil || r.rerun == nil {
		return
	}
	r.rerun.mu.Lock()
	defer r.rerun.mu.Unlock()
	r.rerun.matched[timer.ID] = true
	r.rerun.canceled[timer] = true
}

// NoteSet records that a timer or a scheduled message is really being stored, so that an earlier cancellation of it no
// longer counts. It does nothing outside a repair.
func (r *Run) NoteSet(timer Timer) {
	if r == nil || r.rerun == nil {
		return
	}
	r.rerun.mu.Lock()
	defer r.rerun.mu.Unlock()
	delete(r.rerun.canceled, timer)
}

// Canceled returns the timers that the take-back has canceled, and not set again. r may be nil.
func (r *Rerun) Canceled() []Timer {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.canceled))
}

// ReliesOn records that the handler sets a timer for a destination. A repair does not create that timer, but relies on the one
// from the first run. Committing the run would lose the timer if the take-back has canceled that one, or if the first run was
// skipped without it. Err then returns an error.
func (r *Rerun) ReliesOn(timer Timer, destination string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.canceled[timer]:
		r.lost = fmt.Errorf("the take-back has canceled %q, which the handler sets, but a repaired handler creates no timer or scheduled message. "+
			"Let the take-back set it again under that id, or leave it and correct its content with --resend", timer.ID)
	case r.WasSkipped && slices.Contains(r.Resend, destination) && !slices.Contains(slices.Collect(maps.Values(r.Scheduled)), destination):
		r.lost = fmt.Errorf("the first run was skipped and has nothing waiting for %s, but a repaired handler creates no timer or scheduled message. "+
			"Repair the skipped keys with --sent-nothing, or leave that name out of --resend if they have set it before", destination)
	}
}

// Allows reports whether the handler may send to a destination. If the operator has given no list, it also notes the
// destination for Err. An empty destination stands for a Cancel at all destinations.
func (r *Rerun) Allows(destination string) bool {
	if !r.HasList {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.unlisted[destination] = true
	}
	return slices.Contains(r.Resend, destination)
}

// Reschedules notes the id that Schedule is about to return. It fails if the id is random, and so differs from the
// first run's. The handler could store the new id in place of the old one, and could then never cancel the waiting
// message.
func (r *Rerun) Reschedules(destination, id string, isRandom bool) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.matched[id] = true
	if _, isWaiting := r.Scheduled[id]; !isWaiting {
		r.unmatched[destination] = true
	}
	if isRandom && r.HasList {
		r.unknownID = errUnknownID(destination, "it was random, because the causing message has no time")
		return r.unknownID
	}
	return nil
}

func errUnknownID(destination, why string) error {
	return fmt.Errorf("the handler schedules a message for %q, but a repair cannot return the id from the first run: %s. "+
		"Let the handler keep the id that it has stored, and leave Schedule out if inbox.InRepair is true", destination, why)
}

// Err returns the reason why the run must not commit, or nil. Call it after the handler has returned. r may be nil.
func (r *Rerun) Err() error {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.unlisted) > 0 {
		names := slices.Sorted(maps.Keys(r.unlisted))
		names[0] = cmp.Or(names[0], "Outbox.Cancel")
		return fmt.Errorf("the handler uses %s: pass --resend with those that should get its messages again, or --resend none", strings.Join(names, ", "))
	}
	for id, destination := range r.Scheduled {
		if r.unmatched[destination] && !r.matched[id] {
			return errUnknownID(destination, "the waiting message has another Key, Lane, header or event time")
		}
	}
	return cmp.Or(r.unknownID, r.lost)
}
