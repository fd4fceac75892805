package sqlstore

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// This file erases the jobs that the keys of an erasure have caused, after those jobs have left the outbox. The jobs keep their
// own keys, so that they still run only once. The types eraser and erasure are declared in erase.go.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md.

// maxErasedJobs limits the jobs of each kind in one call of Erase, because each job takes a few statements.
const maxErasedJobs = 200

// causedJobs are the jobs that an erasure selects by their cause.
type causedJobs struct {
	parked []driver.ParkedRecord // the failing and dead ones that no process is running
	busy   int                   // the number of failing ones that a process is running
	kept   []Key                 // the keyed ones that have run
}

// causedJobs finds the jobs that the keys of e have caused, with up to limit of those that have run. It reads the parked table
// first, because a successful retry moves a job from there to table inbox. An erasure of a whole tenant needs no such search.
func (d *Dialect) causedJobs(ctx context.Context, run Runner, e *erasure, limit int) (jobs causedJobs, err error) {
	if e.MessageKey == "" {
		return jobs, nil
	}
	f := &CauseFilter{Tenant: e.Tenant, Consumer: e.Consumer, MessageKey: e.MessageKey, Prefix: e.Prefix}
	var now time.Time
	if err := run(ctx, statement(`select {now}`).Scan((*column.Time)(&now))); err != nil {
		return jobs, err
	}
	parked, err := parkedJobsOf(ctx, run, f)
	if err != nil {
		return jobs, err
	}
	for _, row := range parked {
		switch {
		case e.covers(Key(row.Key)):
		case row.LeasedUntil.After(now):
			jobs.busy++
		default:
			jobs.parked = append(jobs.parked, row)
		}
	}
	jobs.kept, err = d.KeptJobsOf(ctx, run, f, limit)
	return jobs, err
}

// covers reports whether e selects a job by the job's own key, so that it must not be counted again for its cause.
func (e *erasure) covers(k Key) bool {
	own := CauseFilter{Consumer: e.Consumer, MessageKey: e.MessageKey, Prefix: e.Prefix}
	return own.matches(driver.Cause{Consumer: k.Consumer, MessageKey: k.MessageKey})
}

// countCausedJobs returns what eraseCausedJobs would erase over all its calls.
func (d *Dialect) countCausedJobs(ctx context.Context, run Runner, e *erasure) (driver.Erased, error) {
	jobs, err := d.causedJobs(ctx, run, e, e.Limit)
	return driver.Erased{Parked: len(jobs.parked), Busy: jobs.busy, Results: len(slices.DeleteFunc(jobs.kept, e.covers))}, err
}

// eraseCausedJobs discards the failing and dead jobs that the keys of e have caused, and erases the arguments of the keyed
// jobs that have run.
func (s *eraser) eraseCausedJobs(ctx context.Context, e *erasure, done *driver.Erased) error {
	limit := min(e.Limit, maxErasedJobs)
	jobs, err := s.db.Dialect().causedJobs(ctx, s.db.Read, e, limit)
	if err != nil {
		return err
	}
	done.Busy += jobs.busy
	done.Left = done.Left || len(jobs.parked) > limit || len(jobs.kept) == limit
	for _, row := range jobs.parked[:min(len(jobs.parked), limit)] {
		err := s.commit(ctx, done, func(run Runner, n *driver.Erased, _ *int) error { return discardJob(ctx, run, &row, e.Note, n) })
		if err != nil {
			return err
		}
	}
	for _, k := range jobs.kept {
		err := s.commit(ctx, done, func(run Runner, n *driver.Erased, _ *int) error {
			// A repair locks its plan after the key too.
			return run(ctx, append([]Statement{
				statement(`update @inbox as i set `+dropData+` where `+IsKey, k.Args()...).Count(&n.Results),
				Change{Table: "inbox_repair_keys", As: "i", Where: IsKey}.With(k.Args()...).Count(&n.Parked),
			}, eraseTracesOf(k, n)...)...)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// discardJob discards a failing or dead job, and erases what else is stored of it.
func discardJob(ctx context.Context, run Runner, row *driver.ParkedRecord, note string, n *driver.Erased) error {
	ids := []int64{row.ID}
	// The steps and actions under the key of a conflict belong to the job that has got the key first.
	isSecond := row.Reason == driver.ReasonConflict || row.Reason == driver.ReasonResent
	if err := run(ctx, DiscardRows(ids, note, &n.Parked)...); err != nil || n.Parked == 0 || isSecond {
		return err
	}
	if err := run(ctx, eraseTracesOf(Key(row.Key), n)...); err != nil {
		return err
	}
	// Another cause may add a keyed job again, and the discarded row would stop that. So the row stays only if a pipeline
	// has begun the job, which could not continue without the data of its steps.
	keyed, err := KeyedJobNames(ctx, run)
	if err != nil || !slices.Contains(keyed, row.Consumer) {
		return err
	}
	if hasBegun, err := Exists(ctx, run, `from @inbox as i where `+IsKey, Key(row.Key).Args()...); err != nil || hasBegun {
		return err
	}
	return run(ctx, deleteDiscarded(ids))
}

// eraseTracesOf returns the writes that erase the data in a job's pipeline steps and in its entries of the audit log.
func eraseTracesOf(k Key, n *driver.Erased) []Statement {
	const isKey = ` and tenant = $1 and consumer = $2 and message_key = $3 {replan}`
	return []Statement{
		Change{Table: "inbox_steps", As: "s", Where: stepHasData + isKey, Set: dropStepData}.With(k.Args()...).Count(&n.Steps),
		Change{Table: "inbox_actions", As: "a", Where: actionHasData + isKey, Set: dropActionData}.With(k.Args()...).Count(&n.Actions),
	}
}
