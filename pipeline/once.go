package pipeline

import (
	"context"

	"github.com/ackafter/ackafter/inbox/driver"
)

// Once runs a step at most once, such as an e-mail that is better lost than sent twice. It commits a
// record before it calls fn. After that it never calls fn again, whatever the outcome, and the run
// continues.
//
// Once returns only errors that prove that nothing happened: inbox.Permanent, and NotHappened, after
// which the next attempt does call fn again. It records and logs any other error.
//
// For at-least-once delivery, write an outbox row or a job in a Tx step, or use Call with
// CallOptions.Keyed.
func Once[DB any](ctx context.Context, run *Run[DB], name string, fn func(ctx context.Context, step Step) error) (err error) {
	x, err := run.begin(name, kindOnce)
	if err != nil {
		return err
	}
	defer func() { run.end(&x, err) }()
	if x.Status == driver.StepDone || x.Status == driver.StepStarted {
		return nil
	}
	if err := run.intend(ctx, &x, nil); err != nil {
		return err
	}
	err = fn(ctx, run.step(&x))
	if err == nil {
		return run.happen(ctx, &x, struct{}{})
	}
	run.fail(ctx, &x, false, err)
	if hasNotHappened(err) {
		return err
	}
	run.log(ctx, "pipeline: a step that happens at most once has failed, and may not have happened", &x, err)
	return nil
}
