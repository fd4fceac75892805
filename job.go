package ackafter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/relaylink"
	"github.com/ackafter/ackafter/pipeline"
)

// Job is a kind of background work that needs no broker. A timer is a job with a delay. Get a Job from App.Job. Its
// methods may be called concurrently.
//
// The methods write in tx, which must be a transaction on the App's database, and take effect if tx commits. For bad
// input their error wraps outbox.ErrInvalid or outbox.ErrTooLarge, and is inbox.Permanent. After any other error, tx
// must be rolled back.
type Job[Tx, T any] struct {
	name   string
	cfg    JobConfig[T]
	outbox relaylink.Outbox[Tx] // nil if the job is configured wrongly, which Run reports

	warnIfIdle func(ctx context.Context)
}

// Job adds a job to the App. Run then runs handler exactly once for each JobConfig.Key, or without a Key for each job that is
// added. It runs in a transaction of its own, in any process that has a job of this name. Failures are retried and become dead letters, as for Consume.
//
// name follows the rules for a consumer's name, and is stored with each job. So do not remove or rename a job while it
// has pending timers.
//
// A timer, and a job that another process has added, can start late by up to the PollInterval of Config.Outbox. A due
// timer also waits behind the backlog of its job. A busy process gives back the jobs that it has not started. The stored
// jobs are divided into 16 groups, and a running job with a lane reserves its group, whose other jobs then wait for a worker
// of that process. After a crash, the jobs of that process wait for up to 15 s. "ackafter check" warns of jobs that have
// waited for a minute, but not of a running job or the later jobs of its lane.
//
// The arguments are stored as JSON. Run fails if T has data in an unexported field without the tag `json:"-"`, or has
// two fields with the same JSON name. Adding a job fails if its arguments would come back changed, as a string that is
// not UTF-8 would. A value of the type any comes back as JSON decodes it, with json.Number for its numbers. If the
// stored JSON has a non-empty field that T lacks, the attempt fails. The Key of a timer's message is the timer's id.
func (a *App[Tx]) Job[T any](name string, handler func(ctx context.Context, tx Tx, m *inbox.Message, args T) error, cfg *JobConfig[T]) *Job[Tx, T] {
	c := copyOf(cfg)
	return a.addJob(&part{kind: kindJob, name: name}, &c, nil, func(in *inbox.Config) (consumer, error) {
		if c.Pipeline != nil {
			return nil, errors.New("config: Pipeline: must be nil, or the job must come from App.PipelineJob")
		}
		return inbox.New(a.store, name, c.consumerKey(), withArgs(handler), in)
	})
}

// PipelineJob is like Job, for a handler that calls other services in steps. See pipeline.New.
func (a *App[Tx]) PipelineJob[T any](
	name string, handler func(ctx context.Context, run *pipeline.Run[Tx], m *inbox.Message, args T) error, cfg *JobConfig[T],
) *Job[Tx, T] {
	c := copyOf(cfg)
	return a.addJob(&part{kind: kindJob, name: name}, &c, nil, func(in *inbox.Config) (consumer, error) {
		steps := copyOf(c.Pipeline)
		if steps.Inbox != nil {
			return nil, errors.New("config: Pipeline.Inbox: must be nil: set JobConfig.Inbox")
		}
		steps.Inbox = in
		return pipeline.New(a.store, name, c.consumerKey(), withArgs(handler), &steps)
	})
}

// addJob implements Job, PipelineJob and Cron. p has only its kind and its name. newConsumer creates the consumer that runs the
// jobs, and is not called under AddOnly. prepare may be nil, and otherwise runs before the consumer gets its source.
func (a *App[Tx]) addJob[T any](
	p *part, cfg *JobConfig[T], prepare func(context.Context, broker.Source) error, newConsumer func(*inbox.Config) (consumer, error),
) *Job[Tx, T] {
	err := cfg.check(p.name)
	in := a.inboxConfig(cfg.Inbox)
	in.Tenant = cfg.tenantOf
	in.Retention = cmp.Or(cfg.Retention, in.Retention)
	p.uses |= consumerUses(in)
	job := &Job[Tx, T]{name: p.name, cfg: *cfg, warnIfIdle: func(context.Context) {}}
	if cfg.AddOnly {
		a.mu.Lock()
		defer a.mu.Unlock()
		if err = cmp.Or(err, a.addOutbox()); err == nil {
			job.outbox = relaylink.Of(a.outbox)
		}
		a.note(p.String(), err)
		return job
	}
	if err == nil {
		var c consumer
		if c, err = newConsumer(in); err == nil {
			job.outbox, err = a.serveJobs(p, c, prepare)
		}
	}
	job.warnIfIdle = a.idleWarning(driver.JobDestination(p.name))
	a.add(p, err)
	return job
}

// serveJobs makes the outbox the source of the job's consumer, and returns the outbox to which such jobs are added.
func (a *App[Tx]) serveJobs(p *part, c consumer, prepare func(context.Context, broker.Source) error) (relaylink.Outbox[Tx], error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.fail != nil { // The destinations of a running relay must not change.
		return nil, errors.New("was added after Run had started")
	}
	if err := a.addRelay(); err != nil {
		return nil, err
	}
	link := relaylink.Of(a.outbox)
	p.consumer = c
	p.health = c
	open := link.ServeJobs(driver.JobDestination(p.name))
	p.loops = append(p.loops, a.consuming(p, func(ctx context.Context) (broker.Source, error) {
		source := open(ctx)
		if prepare == nil {
			return source, nil
		}
		if err := prepare(ctx, source); err != nil {
			return nil, errors.Join(err, source.Close(ctx))
		}
		return source, nil
	}))
	return link, nil
}

// Add stores jobs that are due at once, with a few statements for any number of them. If one is invalid, it stores none.
//
// If tx is a handler's transaction, the jobs inherit the trace of the message or request that is being handled. Jobs without a
// Key also inherit its tenant. A keyed job's handler must not add a job with its own key.
func (j *Job[Tx, T]) Add(ctx context.Context, tx Tx, args ...T) error {
	if j == nil || j.outbox == nil {
		return errNoJob
	}
	jobs := make([]relaylink.Job, len(args))
	for i := range args {
		var err error
		if jobs[i], err = j.cfg.newJob(j.name, args[i]); err != nil {
			return j.named(inbox.Permanent(fmt.Errorf("job %d: %w", i, err)))
		}
	}
	j.warnIfIdle(ctx)
	return j.named(j.outbox.AddJobs(ctx, tx, jobs))
}

// After sets a timer: a job that is due after a delay, which counts from the call, by the database's clock. It replaces
// a timer of this job with the same tenant and id, unless that timer is already due. So an id can be used again.
//
// A negative delay counts as zero. A delay above zero and below a millisecond is probably a number without a unit, and is
// outbox.ErrInvalid. That error is not permanent, because time.Until can return such a delay. Use At for a computed time.
//
// The job runs with the given tenant, which is "" for none. Unlike Add, After never takes the tenant from ctx. For a keyed
// job, the tenant must be the one in its arguments. tenant and id have at most 200 bytes of UTF-8 without NUL, and id must
// not be empty. The id is not the job's key, so a keyed job still runs only once for its key.
func (j *Job[Tx, T]) After(ctx context.Context, tx Tx, tenant, id string, delay time.Duration, args T) error {
	return j.setTimer(ctx, tx, relaylink.Timer{Tenant: tenant, ID: id, Delay: delay}, args)
}

// At is like After, but takes the time at which the job is due, by the database's clock. A job whose time has passed is due at
// once. A time outside the years 1970 to 9999, such as the zero time, is outbox.ErrInvalid.
func (j *Job[Tx, T]) At(ctx context.Context, tx Tx, tenant, id string, at time.Time, args T) error {
	return j.setTimer(ctx, tx, relaylink.Timer{Tenant: tenant, ID: id, At: &at}, args)
}

func (j *Job[Tx, T]) setTimer(ctx context.Context, tx Tx, timer relaylink.Timer, args T) error {
	if j == nil || j.outbox == nil {
		return errNoJob
	}
	job, err := j.cfg.newJob(j.name, args)
	if err != nil {
		return j.named(inbox.Permanent(err))
	}
	j.warnIfIdle(ctx)
	return j.named(j.outbox.SetTimer(ctx, tx, job, timer))
}

// Cancel deletes the timer with this tenant and id. If it returns true and tx commits, the job never runs. It returns
// false if there is no such timer, or if the timer is due.
func (j *Job[Tx, T]) Cancel(ctx context.Context, tx Tx, tenant, id string) (canceled bool, err error) {
	if j == nil || j.outbox == nil {
		return false, errNoJob
	}
	canceled, err = j.outbox.CancelTimer(ctx, tx, driver.JobDestination(j.name), tenant, id)
	return canceled, j.named(err)
}

var errNoJob = errors.New("ackafter: the job has a mistake that Run reports, or does not come from App.Job")

// named adds the job's name to an error that may be nil.
func (j *Job[Tx, T]) named(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("ackafter: job %q: %w", j.name, err)
}
