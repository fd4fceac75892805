package pipeline

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
)

// Run is one run of a pipeline's handler, to be handed to the steps. It has no
// transaction: only a step of [Tx] has one. It ends when the handler returns. Steps are
// called one at a time.
type Run[Tx any] struct {
	s     *leasing[Tx]
	lease driver.LeasedClaim
	o     driver.BeginOptions

	returned atomic.Bool // the handler has

	mu      sync.Mutex
	steps   map[string]*driver.Step // what is recorded
	called  map[string]bool         // in this run
	running string                  // the step that is
	fault   error                   // what the handler must not ignore
	trouble error                   // the last step's, with the database
	missing error                   // why a step is not recorded: a run without it is not finished
	closed  bool

	undos   []func(ctx context.Context) error
	failure *driver.Step // why the run is being undone
	undoing bool
}

// Step is what the function of a step is told about it.
type Step struct {
	// Name is that of the step.
	Name string

	// Key is made of the consumer, the tenant, the message key and the name of the step. It
	// is the same in every attempt, and no other step has it: give it to the outside world as
	// idempotency key, reference or id. It is the text of a UUID.
	Key string

	// Attempt counts the attempts at this step, from 1; those whose transaction was rolled
	// back do not count.
	Attempt int

	// Request is CallOptions.Request as it was rendered for the first attempt.
	Request []byte
}

// The kinds of steps, as they are stored.
const (
	kindTx   = "tx"
	kindCall = "call"
	kindOnce = "once"
	kindUndo = "undo"
)

const (
	maxName = 200
	// tries is how often a transaction is tried at once when another one, or a lost answer,
	// got in its way.
	tries = 5
)

// load reads what is recorded.
func (r *Run[Tx]) load(ctx context.Context) error {
	steps, err := r.s.Steps(ctx, r.lease.Key)
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.steps = make(map[string]*driver.Step, len(steps))
	for i := range steps {
		if steps[i].Kind == kindUndo {
			r.failure = &steps[i]
			continue
		}
		r.steps[steps[i].Name] = &steps[i]
	}
	return nil
}

// hold keeps the lease until release is called, which waits for it. The context ends when
// the lease is lost.
func (r *Run[Tx]) hold(ctx context.Context) (held context.Context, release func()) {
	held, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if errors.Is(r.extend(held), inbox.ErrLeaseLost) {
			cancel(inbox.ErrLeaseLost)
		}
	}()
	return held, func() {
		cancel(nil)
		<-done
		r.returned.Store(true)
	}
}

// extend moves the end of the lease until ctx ends. An error that may pass does no harm: if
// it does not, whoever takes over fences this run off.
func (r *Run[Tx]) extend(ctx context.Context) error {
	every := time.NewTicker(r.s.lease / 3)
	defer every.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-every.C:
		}
		ectx, cancel := context.WithTimeout(ctx, r.s.lease/3)
		err := r.s.Extend(ectx, r.lease, r.s.lease)
		cancel()
		if errors.Is(err, inbox.ErrLeaseLost) {
			return err
		}
	}
}

// close ends the run: no step can begin any more. ok says that the handler reports success.
// The error is what stands against that or, without success, the database's part in it.
func (r *Run[Tx]) close(ok bool) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	if r.running != "" && r.fault == nil {
		r.fault = faulty(fmt.Errorf("pipeline: step %q: the handler returned while it was running: wait for it", r.running))
	}
	switch {
	case !ok:
		return r.trouble
	case r.fault != nil:
		return fmt.Errorf("%w: %w", inbox.ErrSwallowed, r.fault)
	}
	return r.missing
}

// begin looks a step up and makes it the running one. The step is a copy; its Attempts are
// those before.
func (r *Run[Tx]) begin(name, kind string) (driver.Step, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return driver.Step{}, inbox.Permanent(fmt.Errorf("pipeline: step %q: the run has ended", name))
	}
	x, err := r.next(name, kind)
	if err != nil {
		r.fault = faulty(fmt.Errorf("pipeline: step %q: %w", name, err))
		return driver.Step{}, r.fault
	}
	if r.failure != nil && !r.undoing && x.Status != driver.StepDone {
		return driver.Step{}, inbox.Permanent(errors.New(r.failure.Error))
	}
	if r.called == nil {
		r.called = map[string]bool{}
	}
	r.called[name], r.running = true, name
	return x, nil
}

// next returns the record of a step, or a new one. r.mu is held.
func (r *Run[Tx]) next(name, kind string) (driver.Step, error) {
	switch {
	case name == "" || len(name) > maxName || !utf8.ValidString(name) || strings.ContainsRune(name, 0) || name[0] == '(':
		return driver.Step{}, fmt.Errorf("its name must be 1 to %d bytes of UTF-8, without NUL, and not begin with a bracket", maxName)
	case r.running != "":
		return driver.Step{}, fmt.Errorf("it was called while step %q was running: steps are called one after the other, and not inside of one another", r.running)
	case r.called[name]:
		return driver.Step{}, errors.New("the run already has a step of this name: names must be unique")
	}
	if x := r.steps[name]; x != nil {
		if x.Kind != kind {
			return driver.Step{}, fmt.Errorf("it is a %s now, and was a %s when the run began: give it another name", kind, x.Kind)
		}
		return *x, nil
	}
	if r.failure != nil {
		return driver.Step{Name: name, Kind: kind}, nil
	}
	for other := range r.steps {
		if !r.called[other] && !r.s.retired[other] {
			return driver.Step{}, fmt.Errorf("the run has recorded a step %q, which has not been called before this new one: "+
				"the handler has changed since the run began, or is not deterministic (for a step that was removed see Config.Retired)", other)
		}
	}
	return driver.Step{Name: name, Kind: kind}, nil
}

// end notes what a step has come to. x is nil when nothing was recorded.
func (r *Run[Tx]) end(x *driver.Step, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running, r.trouble = "", nil
	if x != nil && x.Status != "" {
		if r.steps == nil {
			r.steps = map[string]*driver.Step{}
		}
		r.steps[x.Name] = x
	}
	var f *faultError
	switch {
	case err == nil:
	case errors.As(err, &f), errors.Is(err, inbox.ErrNeedsReconciliation), errors.Is(err, inbox.ErrTxEnded):
		r.fault = err
	case !inbox.IsPermanent(err) && r.s.Classify(err) != driver.ClassMessage:
		r.trouble = err
		if x != nil && x.Kind == kindTx {
			r.missing = err
		}
	}
}

func (r *Run[Tx]) step(x *driver.Step) Step {
	return Step{Name: x.Name, Key: r.key(x), Attempt: x.Attempts, Request: x.Request}
}

// key returns the key of a step: the one that the outside world was given before, if it was.
func (r *Run[Tx]) key(x *driver.Step) string {
	return cmp.Or(x.CorrelationID, derive(r.lease.Key, x.Name))
}

// save records a step, in a transaction of its own. A lost answer does no harm: it is
// recorded again.
func (r *Run[Tx]) save(ctx context.Context, x *driver.Step) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	err := r.retry(ctx, func() error {
		b, err := r.resume(ctx, x)
		if err != nil {
			return err
		}
		return record(ctx, b, x)
	})
	if err != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.missing = err
	}
	return err
}

// record commits a step for which a transaction was begun.
func record[Tx any](ctx context.Context, b driver.Batch[Tx], x *driver.Step) error {
	defer b.Abort()
	if err := b.Finish(ctx, 0, true, x.Result); err != nil {
		return err
	}
	return b.Commit(ctx)
}

func (r *Run[Tx]) resume(ctx context.Context, x *driver.Step) (driver.Batch[Tx], error) {
	return r.s.Resume(ctx, r.lease, driver.ResumeOptions{
		LockTimeout: lockTimeout, IdleTimeout: r.o.IdleTimeout, BeforeStatement: r.o.BeforeStatement, Step: x,
	})
}

// retry does it again while only others, or a lost answer, got in the way.
func (r *Run[Tx]) retry(ctx context.Context, do func() error) error {
	for try := 1; ; try++ {
		err := do()
		again := errors.Is(err, inbox.ErrCommitUnknown) || r.s.Classify(err) == driver.ClassContention && !errors.Is(err, inbox.ErrLeaseLost)
		if err == nil || !again || try == tries || ctx.Err() != nil {
			return err
		}
	}
}

// stored returns the result of a step that has happened.
func stored[T any](x *driver.Step) (result T, err error) {
	if x.Result == nil {
		return result, faulty(fmt.Errorf("pipeline: step %q: its result was erased", x.Name))
	}
	if err := json.Unmarshal(x.Result, &result); err != nil {
		return result, faulty(fmt.Errorf("pipeline: step %q: the stored result does not fit %T, which it is now: %w", x.Name, result, err))
	}
	return result, nil
}

// rendered returns a result as it is stored.
func rendered(name string, result any) ([]byte, error) {
	b, err := json.Marshal(result)
	if err != nil {
		return nil, faulty(fmt.Errorf("pipeline: step %q: its result cannot be stored as JSON: %w", name, err))
	}
	return b, nil
}

// faultError is an error of the program: a further attempt does not help, and neither does
// undoing what has happened. It is permanent, and a handler must not ignore it.
type faultError struct{ error }

func (e *faultError) Unwrap() error { return e.error }

func faulty(err error) error { return &faultError{inbox.Permanent(err)} }
