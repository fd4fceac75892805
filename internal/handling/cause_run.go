package handling

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"
	"sync"
	"time"
)

// HeaderID is the header in which the outbox sends a message's id.
const HeaderID = "ackafter-id"

// HeaderCause is the header in which the outbox sends the key of the message that has caused another.
const HeaderCause = "ackafter-cause"

// HeaderRepaired marks the messages of a repair, in which an operator runs handled keys again. Its value is the time of
// the repair's plan, in RFC 3339. The outbox passes it on to the messages that their handlers add. It is a stored
// format.
const HeaderRepaired = "ackafter-repaired"

// HeaderResent marks a message that a handler has sent again during a repair. No other message inherits it. It is a
// stored format.
const HeaderResent = "ackafter-resent"

// LegacyIdentity is the identity of every database that had consumers before migration 11, which stores
// this text.
const LegacyIdentity = "legacy"

// Origin identifies a message. It is equal for all its deliveries, and differs for a later event with the
// same key.
type Origin struct {
	Sum  [sha256.Size]byte
	Time time.Time // when the message was made; zero if unknown
}

// Run is one run of a handler. It numbers the messages that the handler adds to the outbox, so that a
// second run for the same delivery gives them the same ids. Its methods may be called concurrently, and
// on nil.
type Run struct {
	identity string
	origin   func(tenant, messageKey string) (Origin, bool)

	mu        sync.Mutex
	tx        any // The context cannot name the store's transaction type.
	step      string
	reverted  string   // identifies the run that a take-back is reverting now; empty outside a take-back
	takeBacks []string // the names of the handler's take-backs
	rerun     *Rerun   // nil outside a repair
	added     map[[sha256.Size]byte]uint64
}

// Identity returns the identity of the run's database, or "" if it has none.
func (r *Run) Identity() string {
	if r == nil {
		return ""
	}
	return r.identity
}

// BeginStep moves the run to a new transaction of a pipeline step, and restarts the numbering.
func (r *Run) BeginStep(name string, tx any) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tx = tx
	r.step = name
	r.added = nil
}

// InTakeBack notes the start of a take-back: the function that reverses the writes of a wrong handler in a repair. Its
// outbox messages are sent as in a live run. They are numbered separately from the handler's own messages, and from
// those of other repairs. reverted identifies the run that is taken back. An empty reverted notes the end of the
// take-back.
func (r *Run) InTakeBack(reverted string) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reverted = reverted
}

// PassTakeBack notes that the handler has a take-back with this name.
func (r *Run) PassTakeBack(name string) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Contains(r.takeBacks, name) {
		r.takeBacks = append(r.takeBacks, name)
	}
}

// TakeBacks returns the names from PassTakeBack, separated by spaces.
func (r *Run) TakeBacks() string {
	if r == nil {
		return ""
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.takeBacks, " ")
}

// Container is a handler's transaction that has nested transactions or wrappers.
type Container interface {
	// Contains reports whether the statements of tx commit with this transaction.
	Contains(tx any) bool
}

// Next returns the Origin from which the id of the next outbox message derives. The messages that c causes with the
// same parts are numbered in order. Next returns false unless tx is the run's transaction, because only that
// transaction is sure to commit once for each handled message.
func (c Cause) Next(tx any, parts ...string) (Origin, bool) {
	r := c.Run
	if r == nil {
		return Origin{}, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	o, ok := r.origin(c.Tenant, c.MessageKey)
	if !ok || !commitsWith(r.tx, tx) {
		return Origin{}, false
	}
	series := Sum(append([]string{string(o.Sum[:]), r.step}, parts...)...)
	if r.reverted != "" {
		series = Sum(string(series[:]), "take-back", r.reverted)
	}
	if r.added == nil {
		r.added = map[[sha256.Size]byte]uint64{}
	}
	o.Sum = sha256.Sum256(binary.BigEndian.AppendUint64(series[:], r.added[series]))
	r.added[series]++
	return o, true
}
