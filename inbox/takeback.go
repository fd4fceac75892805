package inbox

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/intake"
)

// TakeBack wraps handler for a repair, in which an operator runs messages again that a wrong handler has handled. The
// function takeBack, the take-back, undoes the wrong writes. In a repair from "ackafter repair plan --take-back NAME",
// takeBack runs before handler, in the same transaction, and has to revert what the wrong handler has written for the
// message. Any other message runs only handler. Wrap the result again for a second name.
//
// takeBack may be nil if handler overwrites its earlier write. It does not run for a message that was skipped, and a
// Skip from it counts as nil. Whatever it sends or cancels through the outbox takes effect as in a normal run, and its
// messages get new ids. In a pipeline it may use only Run.Tx, and commits before the new run begins. What handler sends
// in a repair depends on "ackafter repair run --resend".
//
// Each key that the returned handler handles is stored with the name, so that a repair which selects keys by period
// leaves that key out. This costs one more statement in each transaction, so remove the take-back after its repair.
//
// A repair has these limits:
//
//   - A key that was handled under an earlier key function can be repaired only while Config.PreviousKey is set.
//   - A plan records the lane (ordering group) of each message, so plan again if the topic gets more partitions before
//     the run.
//   - The functions that handler gives to AfterCommit run again, and so do its own calls of other services.
//   - If a sender's second repair restores a message's first body, the receiver sees a duplicate. Repair the receiver
//     between the two.
//   - The purge spares the keys of a plan. But in a large inbox, a plan can miss keys if Config.Retention was shorter
//     in the period than both before and after it.
//
// The name has 1 to 100 letters, digits, dots, hyphens or underscores. TakeBack returns nil for any other name, and for
// a nil handler, which makes New fail. It may be called concurrently.
func TakeBack[Tx any](name string, takeBack, handler Handler[Tx]) Handler[Tx] {
	if handler == nil || !takeBacks.declare(name) {
		return nil
	}
	return func(ctx context.Context, tx Tx, m *Message) error {
		return m.repair.run(ctx, name, bind(takeBack, tx, m), bind(handler, tx, m))
	}
}

// TakeBackBulk is TakeBack for NewBulk. A repair passes one message at a time.
func TakeBackBulk[Tx any](name string, takeBack, handler BulkHandler[Tx]) BulkHandler[Tx] {
	if handler == nil || !takeBacks.declare(name) {
		return nil
	}
	return func(ctx context.Context, tx Tx, ms []*Message) error {
		var repair *repairRun
		if len(ms) == 1 {
			repair = ms[0].repair
		}
		return repair.run(ctx, name, bind(takeBack, tx, ms), bind(handler, tx, ms))
	}
}

// InRepair reports whether ctx belongs to a handler that a repair runs for the second time. Such a handler creates and cancels no
// timer or scheduled message, so a Cancel returns false although the timer may still wait. Only a pipeline sets again what
// its take-back has canceled. The result is false in a take-back, and in a repair with --sent-nothing.
// InRepair may be called concurrently.
func InRepair(ctx context.Context) bool { return handling.CauseOf(ctx).Run.Rerun() != nil }

// bind returns a function that calls handler with tx and m, or does nothing if handler is nil.
func bind[Tx, M any](handler func(context.Context, Tx, M) error, tx Tx, m M) func(context.Context) error {
	return func(ctx context.Context) error {
		if handler == nil {
			return nil
		}
		return handler(ctx, tx, m)
	}
}

// run calls handler. It first calls takeBack if the message is in a repair that needs the take-back of this name. r is
// nil outside a repair.
func (r *repairRun) run(ctx context.Context, name string, takeBack, handler func(context.Context) error) error {
	// The state of the handler's run is in ctx. It records the name, which is stored with the key. It also records when
	// the take-back runs, so that the outbox gives the take-back's messages ids of their own.
	run := handling.CauseOf(ctx).Run
	run.PassTakeBack(name)
	if r == nil || r.TakeBack != name || r.isTakenBack {
		return handler(ctx)
	}
	run.InTakeBack(r.Reverted)
	err := takeBack(ctx)
	run.InTakeBack("")
	if _, isSkip := skipReason(err); err != nil && !isSkip {
		return err
	}
	r.isTakenBack = true
	if r.onlyTakesBack {
		return nil
	}
	return handler(ctx)
}

// takeBacks has the names that this process has passed to TakeBack. A consumer cannot see which take-backs its handler
// contains, because the handler is a function. This list keeps a process that lacks a take-back from running a repair's
// handler at all. Whether that particular handler has the take-back is verified after its run, by repairRun.check.
var takeBacks takeBackNames

type takeBackNames struct {
	mu    sync.Mutex
	names []string
}

// declare adds name to the list. It returns false if the name is invalid.
func (t *takeBackNames) declare(name string) bool {
	if !intake.IsTakeBackName(name) {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !slices.Contains(t.names, name) {
		t.names = append(t.names, name)
	}
	return true
}

func (t *takeBackNames) list() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.names)
}

// repairRun is the state of one handler run in a repair. The embedded value describes the key that runs again. Its
// field TakeBack names the take-back that has to run first, and is empty if none is needed.
type repairRun struct {
	driver.Reopened
	// onlyTakesBack is true in a pipeline. Its handler needs further transactions, so this run stops after the take-back.
	onlyTakesBack bool
	isTakenBack   bool
	// rerun limits what the handler sends. It is nil if the first run has sent nothing.
	rerun *handling.Rerun
}

// limitBy records the limits of the handler's run. r is nil if that run continues a pipeline that a repair has restarted.
func (r *repairRun) limitBy(rerun *handling.Rerun) {
	if r != nil {
		r.rerun = rerun
	}
}

// check returns an error if a handler has succeeded without the take-back that it needs. r is nil outside a repair.
func (r *repairRun) check() error {
	if r == nil || r.TakeBack == "" || r.isTakenBack {
		return nil
	}
	return fmt.Errorf("inbox: the handler of this message does not pass through TakeBack(%q)", r.TakeBack)
}
