package replay

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/replay/file"
)

// keyState says how far the repair of a key has come, or why it has none. The values appear in JSON.
type keyState string

// The states that follow from the database.
const (
	notUndone     keyState = "not_undone"
	undone        keyState = "undone"
	handledAgain  keyState = "handled_again"
	erased        keyState = "erased"
	purged        keyState = "purged"
	unrecorded    keyState = "undo_not_recorded"
	unfinished    keyState = "unfinished"
	undoneLongAgo keyState = "undone_long_ago"
	byOtherPlan   keyState = "undone_by_other_plan"
	changed       keyState = "changed"
)

// Further reasons why a plan leaves a key out, or why an undone key has not run.
const (
	repaired    keyState = "repaired"
	corrected   keyState = "corrected"
	notInSource keyState = "not_in_source"
	otherBody   keyState = "other_body"
	parked      keyState = "parked"
	dead        keyState = "dead"
	discarded   keyState = "discarded"
	notRun      keyState = "not_run"
	byDuplicate keyState = "ran_from_duplicate"
)

var keyStateMeanings = map[keyState]string{
	notUndone:    `not undone yet: run "ackafter forget --undo --from"`,
	undone:       "already undone",
	handledAgain: "handled again since the plan",
	erased:       "erased, so the message must not run again",
	purged:       "purged. If the writes are reverted and the message has not run since, replay with --run-outside-window",
	unrecorded: "gone within the window, but no undo is on record. Its row in inbox_actions may have expired, or an Admin without a user has made it. " +
		"If you have undone these keys and nobody has erased them, replay with --run-outside-window",
	unfinished:    "the pipeline is unfinished",
	undoneLongAgo: "undone before the window, so the inbox cannot tell whether the message has run again. Check your data",
	byOtherPlan:   "undone by another plan. DO NOT REVERT these keys, but plan again. If you have reverted them, restore their writes or repair them with a plan that begins after that undo",
	changed:       "handled later than the line says, but no undo is on record. If the file was edited, plan again. If an undo has left no record, the message has run again",
	repaired:      `undone and handled again since --handled-from. To repair that run too, begin the period after the undo, which "ackafter actions" shows`,
	corrected:     "an operator has corrected the body, and the source has only the original",
	notInSource:   "the message was not found in this source and range",
	otherBody:     "the source has another message in its place, or with its key",
	parked:        "the message waits for a retry",
	dead:          `the message is a dead letter: run "ackafter dead retry"`,
	discarded:     `the message was discarded: run "ackafter forget --undo KEY", and replay again`,
	byDuplicate:   "a duplicate ran before the replayed message. Outbox messages without a Message.ID may have got new ids, so check whether their receivers ran them twice",
	notRun:        "delivered, but not run: it waits behind a failed message of its lane, or the consumer filters it out or derives another key",
}

// keyStates reads the states of one consumer's keys.
type keyStates struct {
	*cli.Process
	admin    *operations.Admin
	consumer string
}

// keyStatus is a key with what the database says of it.
type keyStatus struct {
	*listedKey
	stored operations.KeyStatus
	state  keyState
}

// statusBatch is how many keys are read within one --timeout.
const statusBatch = 2000

func (s keyStates) read(ctx context.Context, keys []*listedKey) (all []keyStatus, err error) {
	for batch := range slices.Chunk(keys, statusBatch) {
		err := s.WithTimeout(ctx, func(ctx context.Context) error {
			found, err := s.readBatch(ctx, batch)
			all = append(all, found...)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

func (s keyStates) stored(ctx context.Context, keys []*listedKey) ([]operations.KeyStatus, error) {
	names := make([]inbox.Key, len(keys))
	for i, k := range keys {
		names[i] = inbox.Key{Tenant: k.Tenant, Consumer: s.consumer, MessageKey: k.MessageKey}
	}
	return s.admin.KeyStatuses(ctx, names)
}

func (s keyStates) readBatch(ctx context.Context, keys []*listedKey) ([]keyStatus, error) {
	statuses, err := s.stored(ctx, keys)
	if err != nil {
		return nil, err
	}
	windowStart, err := s.windowStart(ctx)
	if err != nil {
		return nil, err
	}
	all := make([]keyStatus, len(keys))
	for i, k := range keys {
		all[i] = keyStatus{k, statuses[i], stateOf(&statuses[i], &k.KeyLine, windowStart)}
	}
	return all, s.markUnrecorded(ctx, all, windowStart)
}

// windowStart returns the time since which the consumer has all keys that it has handled. The time is
// zero if keys never expire.
func (s keyStates) windowStart(ctx context.Context) (time.Time, error) {
	consumers, err := s.admin.Consumers(ctx)
	i := slices.IndexFunc(consumers, func(c operations.Consumer) bool { return c.Name == s.consumer })
	if i < 0 || consumers[i].Retention <= 0 {
		return time.Time{}, err
	}
	now, err := s.admin.Now(ctx)
	return now.Add(-consumers[i].Retention), err
}

// stateOf judges the key of a line.
//
// A key without a row is undone only if its undo is within the window. Had it run again since then, the row would still be
// there. So its message may run even if it is behind the horizon, as one that arrived late or was parked can be.
func stateOf(s *operations.KeyStatus, line *file.KeyLine, windowStart time.Time) keyState {
	const cutPrecision = time.Second // A tool may have dropped the last digits of the line's time.
	hasRow := !s.HandledAt.IsZero()
	lastHandled := line.HandledAt
	if hasRow {
		lastHandled = s.HandledAt
	}
	isRowLater := s.HandledAt.After(line.HandledAt)
	wasUndone := !s.UndoneAt.Before(line.HandledAt) && (isRowLater || !hasRow)
	plansDiffer := s.UndoneBy != "" && line.Plan != "" && s.UndoneBy != line.Plan
	switch {
	case driver.ErasureCovers(s.ErasedAt, lastHandled):
		return erased
	case s.Unfinished:
		return unfinished
	case wasUndone && plansDiffer:
		return byOtherPlan
	case wasUndone && hasRow:
		return handledAgain
	case wasUndone && s.UndoneAt.After(windowStart):
		return undone
	case wasUndone:
		return undoneLongAgo
	case !hasRow:
		return purged
	case s.HandledAt.Sub(line.HandledAt) < cutPrecision:
		return notUndone
	case line.HandledAt.Before(windowStart): // It was purged before the undo.
		return handledAgain
	}
	return changed
}

// KeyGroup names the keys that share a reason.
type KeyGroup struct {
	Reason  string     `json:"reason"`
	Meaning string     `json:"meaning"`
	Keys    []NamedKey `json:"keys"`
}

// NamedKey is a key in a command's output.
type NamedKey struct {
	// Line is its number in the key file, or zero.
	Line       int       `json:"line,omitempty"`
	Tenant     string    `json:"tenant,omitempty"`
	MessageKey string    `json:"message_key"`
	HandledAt  time.Time `json:"handled_at,omitzero"`
	Source     string    `json:"source,omitempty"`
	Position   *int64    `json:"position,omitempty"`
}

// KeyGroups are in the order in which their reasons first occurred.
type KeyGroups []KeyGroup

func (g *KeyGroups) add(reason keyState, k *listedKey) {
	i := slices.IndexFunc(*g, func(group KeyGroup) bool { return group.Reason == string(reason) })
	if i < 0 {
		i = len(*g)
		*g = append(*g, KeyGroup{Reason: string(reason), Meaning: keyStateMeanings[reason]})
	}
	(*g)[i].Keys = append((*g)[i].Keys, NamedKey{k.Number, k.Tenant, k.MessageKey, k.HandledAt, k.Source, k.Position})
}

// Len returns the number of keys.
func (g *KeyGroups) Len() (n int) {
	for _, group := range *g {
		n += len(group.Keys)
	}
	return n
}

// whyMissing returns the reason for a key whose message was not found.
func (k *listedKey) whyMissing() keyState {
	if k.hasOtherBody {
		return otherBody
	}
	return notInSource
}
