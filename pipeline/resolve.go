package pipeline

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
)

// resolveLease is how long Resolve keeps other processes out of the run.
const resolveLease = time.Minute

// Outcome is what an operator has found out about a call.
type Outcome struct {
	// Happened means that the call took effect. Otherwise the next attempt repeats it.
	Happened bool
	// Result is the result of a call that has happened, as JSON that fits the result type
	// of its step. Nil: null, which is the zero value.
	Result json.RawMessage
}

// IsOpen reports whether a recorded step is a call whose outcome is unknown. A call that is still
// running is open too.
func IsOpen(x *driver.Step) bool { return x.Kind == kindCall && x.Status == driver.StepStarted }

// Resolve records the outcome of an open call, so that its run can continue. The run's message is a
// dead letter, which the caller must then retry with driver.ParkedAdmin.RetryParked. "ackafter
// pipeline resolve" does both.
//
// The error wraps inbox.ErrNotFound if the key has no unfinished run, or if step is not open; it then
// names the open steps. It wraps inbox.ErrInFlight if the run is in progress.
func Resolve[Tx any](ctx context.Context, store Store[Tx], key inbox.Key, step string, o Outcome) error {
	if err := resolve(ctx, store, key, step, o); err != nil {
		return fmt.Errorf("pipeline: resolve step %q: %w", step, err)
	}
	return nil
}

func resolve[Tx any](ctx context.Context, store Store[Tx], key inbox.Key, step string, o Outcome) (err error) {
	if o.Happened && o.Result == nil {
		o.Result = json.RawMessage("null")
	}
	if o.Happened != (o.Result != nil) || o.Happened && !json.Valid(o.Result) {
		return errors.New("the result must be JSON, and only a call that has happened has one")
	}
	row, err := store.Lookup(ctx, key)
	if err != nil {
		return err
	}
	if row.Status != inbox.StatusProcessing {
		return fmt.Errorf("%w: the run of this key is finished", inbox.ErrNotFound)
	}
	var retention time.Duration // for ever, or no shorter than now
	if !row.ExpiresAt.IsZero() {
		retention = max(time.Until(row.ExpiresAt), inbox.DefaultDeadRetention) + margin
	}
	l, e, err := store.Acquire(ctx, driver.Claim{Key: key, Fingerprint: row.Fingerprint, Worker: "resolve", Retention: retention},
		driver.BeginOptions{LockTimeout: lockTimeout, IgnoreParked: true, IgnoreHorizon: true}, resolveLease)
	if err != nil {
		return err
	}
	if !e.Claimed() {
		return fmt.Errorf("%w: the run of this key is finished", inbox.ErrNotFound)
	}
	defer func() { err = errors.Join(err, store.GiveUp(ctx, l)) }()
	steps, err := store.Steps(ctx, key)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(steps, func(x driver.Step) bool { return x.Name == step && IsOpen(&x) })
	if i < 0 {
		var names []string
		for i := range steps {
			if IsOpen(&steps[i]) {
				names = append(names, steps[i].Name)
			}
		}
		return fmt.Errorf("%w: no such step waits to be resolved; those that do: %s", inbox.ErrNotFound, strings.Join(names, ", "))
	}
	x := steps[i]
	x.Status, x.Result = driver.StepFailed, nil
	if o.Happened {
		x.Status, x.Result = driver.StepDone, o.Result
	}
	b, err := store.Resume(ctx, l, driver.ResumeOptions{LockTimeout: lockTimeout, Step: &x})
	if err != nil {
		return err
	}
	return record(ctx, b, &x)
}
