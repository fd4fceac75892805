package sqlstore

import (
	"context"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// resolveWait bounds the wait for the row of a key. The holder of an expired lease can still lock it.
const resolveWait = 10 * time.Second

// ResolveCall implements [driver.Leaser].
func (s *Store) ResolveCall(ctx context.Context, key driver.Key, r driver.Resolution) error {
	return s.db.Call(ctx, ofConsumer("resolve a call", key.Consumer), func(ctx context.Context) error {
		return s.transact(ctx, func(run Runner) error { return ResolveCall(ctx, run, StoredKey(key), &r) })
	})
}

// ResolveCall is driver.Leaser.ResolveCall in the caller's transaction, for a key in its stored form. The key stays locked.
func ResolveCall(ctx context.Context, run Runner, k Key, r *driver.Resolution) error {
	if err := r.Validate(); err != nil {
		return err
	}
	if err := lockStoppedRun(ctx, run, k); err != nil {
		return err
	}
	steps, err := ReadSteps(ctx, run, k)
	if err != nil {
		return err
	}
	x, err := r.Apply(steps)
	if err != nil {
		return err
	}
	return run(ctx, storeStep(k, &x, x.Result),
		statement(`update @inbox as i set token = null, lease_until = null where `+IsKey, k.Args()...),
		statement(`update @inbox as i set expires_at = {now} + {interval $4} where `+IsKey+` and {filter i.expires_at < {now} + {interval $4}}`,
			k.Args(driver.KeepResolved.Microseconds())...))
}

// lockStoppedRun looks before it locks, so that it does not wait for a step of a run in progress.
func lockStoppedRun(ctx context.Context, run Runner, k Key) error {
	if CheckKey(driver.Key(k)) != nil {
		return driver.ErrNotFound
	}
	if err := requireStoppedRun(ctx, run, k, ""); err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, resolveWait)
	defer cancel()
	err := requireStoppedRun(waiting, run, k, " {lock i}")
	if err != nil && waiting.Err() != nil && ctx.Err() == nil {
		return fmt.Errorf("%w: a transaction of the run has held its key for %v", driver.ErrInFlight, resolveWait)
	}
	return err
}

func requireStoppedRun(ctx context.Context, run Runner, k Key, lock string) error {
	var row Row
	var found bool
	switch err := run(ctx, statement(`select `+RowColumns+` from @inbox as i where `+IsKey+lock, k.Args()...).ScanIfAny(&found, row.Dest()...)); {
	case err != nil:
		return err
	case !found:
		return driver.ErrNotFound
	case row.Status != driver.StatusProcessing:
		return fmt.Errorf("%w: the run of this key is finished", driver.ErrNotFound)
	case row.Expired:
		return fmt.Errorf("%w: the key has expired, so its run cannot continue; the purge leaves a notice of the call", driver.ErrNotFound)
	case row.LeaseLeft > 0:
		return row.LeasedError()
	}
	return nil
}
