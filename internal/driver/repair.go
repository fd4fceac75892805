package driver

import (
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/internal/handling"
)

// This file has the types of a repair, in which an operator runs handled keys again after fixing a wrong handler. The
// repair's plan lists the keys that have yet to run. For each key, a take-back (a named function of the application)
// first reverses the wrong writes, and then the fixed handler runs.

// ErrLeftInPlan is wrapped by the error that says why a repair's message cannot run now. Its key stays in the plan.
var ErrLeftInPlan = errors.New("not repaired")

// ErrRepairHeld is the ErrLeftInPlan of a message that has to wait for an earlier parked one, as with Entry.Held. The
// caller releases the lease of the message's row.
var ErrRepairHeld = fmt.Errorf("%w: an earlier message of its lane is parked", ErrLeftInPlan)

// ErrResent is the error of a claim with Claim.IsResent whose key is unknown.
var ErrResent = errors.New("a sender's repair has sent the message again, and its key is unknown here: " +
	"it has usually run before, under another key or one that has expired, so let it run only if your data lacks its writes")

// KindRepair is the Step.Kind of the record that marks a pipeline's run as that of a repair. Its Request is a Rerun as JSON.
const KindRepair = "repair"

// Resend says to which outbox destinations a handler may send when a repair runs it again.
type Resend struct {
	// Destinations has the names to which the handler sends again. The name for a job comes from JobDestination. Empty:
	// none.
	Destinations []string `json:"destinations"`
	// SentNothing declares that the first run has sent nothing, so the handler acts as for a live message.
	SentNothing bool `json:"sent_nothing"`
}

// Rerun is what the second run of a handler has to know. Its JSON is a stored format.
type Rerun struct {
	// Repair is the id of the repair.
	Repair string `json:"repair"`
	// Resend is nil if no operator has said what the handler may send.
	Resend *Resend `json:"resend"`
	// Fingerprint is the fingerprint with which the key was first handled. The ids of the key's outbox messages derive
	// from it.
	Fingerprint []byte `json:"fingerprint"`
	// WasUndone means that an operator's undo of the key has deleted its timers and scheduled messages.
	WasUndone bool `json:"was_undone"`
	// WasSkipped means that the first run has returned inbox.Skip.
	WasSkipped bool `json:"was_skipped,omitzero"`
	// Scheduled lists the key's timers and scheduled messages that still wait. It maps the message id of each to its destination.
	Scheduled map[string]string `json:"scheduled,omitempty"`
	// Canceled has those that the take-back of a pipeline has canceled. It has committed, so the new run may set them again.
	Canceled []handling.Timer `json:"canceled,omitempty"`
}

// ReopenOptions configure Batch.Reopen.
type ReopenOptions struct {
	// TakeBacks are the names of the take-backs that this process has.
	TakeBacks []string
	// ForPipeline is for work that takes several transactions. Reopen then makes the key unfinished, replaces its steps
	// with a single step of KindRepair, and stores the key in the message's leased parked row. The key stays in the
	// plan until a LeasedClaim with Claim.Repair finishes it. The caller runs only the take-back, and parks the message
	// again with Parked.KeepsClaim.
	ForPipeline bool
}

// Reopened is the result of Batch.Reopen.
type Reopened struct {
	Rerun
	// TakeBack names the take-back that has to precede the handler. It is empty if the key has no write to take back.
	TakeBack string
	// Reverted identifies the run that the take-back reverts. It differs for each repair of the key, and outlasts a restore.
	Reverted string
	// MessageKey is the reopened key, which during a key change may be the message's previous one.
	MessageKey string
}
