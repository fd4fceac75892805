package replay

import (
	"context"
	"slices"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/operations"
)

// keyReason says why a plan lists a key in its output, usually because it leaves the key out. The values appear in
// JSON, and keyReasonMeanings explains each.
type keyReason string

const (
	handledAgain keyReason = "handled_again"
	erased       keyReason = "erased"
	purged       keyReason = "purged"
	unfinished   keyReason = "unfinished"
	parked       keyReason = "parked"
	repaired     keyReason = "repaired"
	fixed        keyReason = "fixed"
	resent       keyReason = "resent"
	early        keyReason = "early"
	duplicate    keyReason = "duplicate"
	corrected    keyReason = "corrected"
	outdated     keyReason = "outdated"
	noArguments  keyReason = "no_arguments"
	notInSource  keyReason = "not_in_source"
)

var keyReasonMeanings = map[keyReason]string{
	handledAgain: "handled again since it was selected",
	erased:       "erased, so the message must not run again",
	purged:       "the inbox has no such key. If it is purged, the message may have run again: revert its writes, and plan with --reverted",
	unfinished:   "the pipeline is unfinished",
	parked:       "the message is parked, a dead letter or discarded",
	repaired:     "a repair with this take-back has already run it",
	fixed:        "the handler already had this take-back, so it was the fixed one. To repair the key all the same, select it with --keys or --worker",
	resent:       "its id is unknown here. It has usually run already, under another id or a purged key: retry its dead letter only if your data lacks its writes",
	early:        "its original is parked here, and would run with the wrong content: let it run or retry it, and then PLAN AGAIN",
	duplicate:    "its original has arrived since, with the same body: discard this dead letter",
	corrected:    "an operator has corrected the body, and the source has only the original",
	outdated:     "a later correction has already run: discard this conflict",
	noArguments:  "the key keeps no arguments: they were erased, or the job had no Key when it ran",
	notInSource:  "the message was not found in this source and range, or has another body there",
}

// keyStates reads the states of one consumer's keys.
type keyStates struct {
	*cli.Process
	admin    *operations.Admin
	consumer string
}

// statusBatch is how many keys are read in one call, which must finish within --timeout.
const statusBatch = 500

// read returns the stored state of each key, in the order of keys. --timeout limits the query.
func (s keyStates) read(ctx context.Context, keys []operations.PlannedKey) ([]operations.KeyStatus, error) {
	names := make([]inbox.Key, len(keys))
	for i := range keys {
		names[i] = inbox.Key{Tenant: keys[i].Tenant, Consumer: s.consumer, MessageKey: keys[i].MessageKey}
	}
	return s.Timed(ctx, func(ctx context.Context) ([]operations.KeyStatus, error) { return s.admin.KeyStatuses(ctx, names) })
}

// namedKeys is the maximum number of keys that a KeyGroup lists.
const namedKeys = 20

// KeyGroup counts the keys that share a reason, and names the first few.
type KeyGroup struct {
	Reason  string     `json:"reason"`
	Meaning string     `json:"meaning"`
	Count   int64      `json:"count"`
	Keys    []NamedKey `json:"keys"`
}

// NamedKey is a key in a command's output.
type NamedKey struct {
	Tenant     string `json:"tenant,omitempty"`
	MessageKey string `json:"message_key"`
	Source     string `json:"source,omitempty"`
	Position   *int64 `json:"position,omitempty"`
}

// KeyGroups are in the order in which their reasons first occurred.
type KeyGroups []KeyGroup

// add counts k in the group of reason, which it creates if needed.
func (g *KeyGroups) add(reason keyReason, k *operations.PlannedKey) {
	i := slices.IndexFunc(*g, func(group KeyGroup) bool { return group.Reason == string(reason) })
	if i < 0 {
		i = len(*g)
		*g = append(*g, KeyGroup{Reason: string(reason), Meaning: keyReasonMeanings[reason]})
	}
	group := &(*g)[i]
	if group.Count++; group.Count <= namedKeys {
		group.Keys = append(group.Keys, NamedKey{k.Tenant, k.MessageKey, k.Source, cli.JSONPosition(k.Position)})
	}
}
