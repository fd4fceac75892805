package inbox

import (
	"context"
	"slices"
	"sync"

	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/intake"
)

// TakeBack returns handler, prepared for the repairs that "ackafter repair plan --take-back NAME" plans. In such a repair,
// takeBack runs before handler, in the same transaction, and has to revert what the wrong handler has written for the message.
// Any other message runs only handler. Wrap the result again for a second name.
//
// takeBack may be nil if handler overwrites its earlier write. It does not run for a message that was skipped, and a Skip from it
// counts as nil. Its outbox messages get ids of their own. In a pipeline it may use only pipeline.Tx, and commits before the new run begins.
//
// A repair has these limits:
//
//   - A key that was handled under an earlier key function can be repaired only while Config.PreviousKey is set.
//   - A plan fixes the lanes of its messages, so plan again if the topic gets more partitions before the run.
//   - A pipeline does not remember that a key was repaired, so a later period that includes the repair selects the
//     key again.
//   - If a sender's second repair restores a message's first body, the receiver sees a duplicate. Repair the receiver
//     between the two.
//   - The purge spares the keys of a plan. But in a large inbox, a plan can miss keys if Config.Retention was shorter
//     in the period than both before and after it.
//
// The name has 1 to 100 letters, digits, dots, hyphens or underscores. TakeBack returns nil for any other, and for a nil
// handler, which makes New fail. It may be called concurrently.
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

// bind returns the call of a handler, which does nothing if the handler is nil.
func bind[Tx, M any](handler func(context.Context, Tx, M) error, tx Tx, m M) func(context.Context) error {
	return func(ctx context.Context) error {
		if handler == nil {
			return nil
		}
		return handler(ctx, tx, m)
	}
}

// run is the body of TakeBack's handler. r is nil outside a repair.
func (r *repairRun) run(ctx context.Context, name string, takeBack, handler func(context.Context) error) error {
	if r == nil || r.TakeBack != name || r.isTakenBack {
		return handler(ctx)
	}
	run := handling.CauseOf(ctx).Run
	run.InTakeBack(name)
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

// takeBacks has the names that this process has declared. A consumer cannot look into its handler, which is a function. So
// this list keeps a process without the take-back from running its handler at all, and repairRun.check proves the rest.
var takeBacks takeBackNames

type takeBackNames struct {
	mu    sync.Mutex
	names []string
}

// declare reports whether the name is valid.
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
