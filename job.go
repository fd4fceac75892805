package ackafter

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"sync"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/relaylink"
	"github.com/ackafter/ackafter/internal/text/jsontext"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/pipeline"
)

// JobConfig configures a Job whose arguments have the type T. A nil *JobConfig selects all defaults.
type JobConfig[T any] struct {
	// Lane returns the lane of a job. The jobs of a tenant that have the same lane run one at a time: in the order in which they
	// were added, with a timer added when it is due. Default: nil, which like an empty lane means no order.
	Lane func(args T) string

	// Inbox configures the consumer that runs the jobs, such as its Workers and Retry. Its Tenant must be nil, because the
	// tenant is stored with each job. Default: the defaults of inbox.Config.
	Inbox *inbox.Config

	// Pipeline configures a job from NewPipelineJob, and must be nil for any other. Its own Inbox must be nil.
	// Default: the defaults of pipeline.Config.
	Pipeline *pipeline.Config

	// AddOnly makes this process add and cancel the jobs, and leave them to other processes. The handler may then be nil.
	// Default: false.
	AddOnly bool
}

// Job is a kind of background work that needs no broker. Get it from NewJob. Its methods may be called concurrently.
//
// They store in tx, which must be a transaction on the App's database, and take effect if tx commits. For bad input their
// error wraps outbox.ErrInvalid or outbox.ErrTooLarge, and is inbox.Permanent. After any other error, tx must be rolled back.
type Job[Tx, T any] struct {
	name   string
	lane   func(T) string
	outbox relaylink.Outbox[Tx] // nil after a mistake

	warnIfIdle func(ctx context.Context)
	log        *slog.Logger
	tinyDelay  sync.Once
}

// NewJob adds a job to app. Run then runs handler exactly once for each call of Add or After, in a transaction of its own, in
// any process that has a job of this name. Failures are retried and become dead letters, as for Consume.
//
// name is that of a consumer, and is stored with each job. So keep a job in the program until none of its timers waits.
//
// A timer, and a job that another process has added, can start late by the PollInterval of Config.Outbox. A due timer also waits
// behind the backlog of its job. Processes reserve jobs in 16 groups, so a job can wait for a busy process while another is idle.
// After a crash, the groups of that process wait for up to 15 s. "ackafter check" warns of jobs that have been due for a minute.
//
// The arguments are stored as JSON. A T with data in an unexported field is a mistake that Run reports, unless the field has the tag
// `json:"-"`. A number in a value of the type any comes back as a json.Number. A stored field that T lacks fails the attempt.
// The Key of a timer's message is the timer's id.
func NewJob[Tx, T any](app *App[Tx], name string, handler func(ctx context.Context, tx Tx, m *inbox.Message, args T) error, cfg *JobConfig[T]) *Job[Tx, T] {
	c := copyOf(cfg)
	return addJob(app, name, &c, func(in *inbox.Config) (consumer, error) {
		if c.Pipeline != nil {
			return nil, errors.New("config: Pipeline: must be nil, or the job must come from NewPipelineJob")
		}
		return inbox.New(app.store, name, outbox.KeyFunc(), withArgs(handler), in)
	})
}

// NewPipelineJob is NewJob for a handler that calls other services in steps, see pipeline.New.
func NewPipelineJob[Tx, T any](
	app *App[Tx], name string, handler func(ctx context.Context, run *pipeline.Run[Tx], m *inbox.Message, args T) error, cfg *JobConfig[T],
) *Job[Tx, T] {
	c := copyOf(cfg)
	return addJob(app, name, &c, func(in *inbox.Config) (consumer, error) {
		steps := copyOf(c.Pipeline)
		if steps.Inbox != nil {
			return nil, errors.New("config: Pipeline.Inbox: must be nil: set JobConfig.Inbox")
		}
		steps.Inbox = in
		return pipeline.New(app.store, name, outbox.KeyFunc(), withArgs(handler), &steps)
	})
}

func addJob[Tx, T any](a *App[Tx], name string, cfg *JobConfig[T], newConsumer func(*inbox.Config) (consumer, error)) *Job[Tx, T] {
	destination := driver.JobDestination(name)
	in := a.inboxConfig(cfg.Inbox)
	lost := jsontext.LostField(reflect.TypeFor[T]())
	err := cmp.Or(
		driver.CheckConsumer(name), driver.CheckDestination(destination),
		mistakeIf(in.Tenant != nil, "config: Inbox.Tenant: must be nil, because the tenant is stored with each job"),
		mistakeIf(lost != "", "its arguments are stored as JSON, which loses "+lost+": export the field, or tag it with `json:\"-\"`"),
	)
	in.Tenant = tenantOfJob
	p := &part{kind: kindJob, name: name, uses: consumerUses(in)}
	job := &Job[Tx, T]{name: name, lane: cfg.Lane, warnIfIdle: func(context.Context) {}, log: a.cfg.Logger}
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
			job.outbox, err = a.serveJobs(p, c)
		}
	}
	job.warnIfIdle = a.idleWarning(destination)
	a.add(p, err)
	return job
}

// serveJobs makes p run c on the jobs of its name.
func (a *App[Tx]) serveJobs(p *part, c consumer) (relaylink.Outbox[Tx], error) {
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
	p.loops = append(p.loops, a.consuming(p, func(ctx context.Context) (broker.Source, error) { return open(ctx), nil }))
	return link, nil
}

func tenantOfJob(m *broker.Message) (string, error) {
	tenant, _ := m.Headers.Get(relaylink.HeaderTenant)
	return string(tenant), nil
}

// withArgs is like inbox.JSON, but loses nothing. Its error is not permanent, because an instance of another release may decode the arguments.
func withArgs[Tx, T any](handler func(context.Context, Tx, *inbox.Message, T) error) inbox.Handler[Tx] {
	if handler == nil {
		return nil
	}
	return func(ctx context.Context, tx Tx, m *inbox.Message) error {
		args, err := decodeArgs[T](m.Body)
		if err != nil {
			return fmt.Errorf("ackafter: %w", err)
		}
		return handler(ctx, tx, m, args)
	}
}

func decodeArgs[T any](body []byte) (args T, err error) {
	decoder := json.NewDecoder(bytes.NewReader(jsontext.TrimBOM(body)))
	decoder.UseNumber()
	decoder.DisallowUnknownFields() // A renamed field would be empty.
	if err := decoder.Decode(&args); err != nil {
		return args, fmt.Errorf("decode the arguments as %T: %s", args, jsontext.WithoutValue(err, &args).Error())
	}
	if decoder.More() { // An operator may have corrected the body.
		return args, errors.New("decode the arguments: there is data after the JSON value")
	}
	return args, nil
}

// Add stores a job that is due at once. In a handler's transaction it has the tenant and the trace of the causing message or request.
func (j *Job[Tx, T]) Add(ctx context.Context, tx Tx, args T) error {
	return j.store(ctx, tx, args, nil)
}

// After sets a timer: a job that is due after a delay, which counts from the call, by the database's clock. It replaces a timer
// of this job with the same tenant and id, unless that one is due. So an id can be used again. The first delay between zero and a millisecond
// logs a warning, because it is probably a number without a unit. It is no error, because time.Until can return such a delay.
//
// The job runs with this tenant, which is empty for none and never comes from ctx. tenant and id have at most 200 bytes of UTF-8
// without NUL, and id must not be empty. The job's key is a generated id, so "ackafter show" and the list of dead letters do not
// know the timer's id.
func (j *Job[Tx, T]) After(ctx context.Context, tx Tx, tenant, id string, delay time.Duration, args T) error {
	return j.store(ctx, tx, args, &relaylink.Timer{Tenant: tenant, ID: id, Delay: delay})
}

// Cancel deletes the timer with this tenant and id. If it returns true and tx commits, the job never runs. It returns false if
// there is no such timer, or if the timer is due. On MySQL above READ COMMITTED, a Cancel that finds no timer locks a gap, so
// calls of After can wait for tx, or deadlock with it.
func (j *Job[Tx, T]) Cancel(ctx context.Context, tx Tx, tenant, id string) (canceled bool, err error) {
	if j == nil || j.outbox == nil {
		return false, errNoJob
	}
	if canceled, err = j.outbox.CancelTimer(ctx, tx, driver.JobDestination(j.name), tenant, id); err != nil {
		return false, fmt.Errorf("ackafter: job %q: %w", j.name, err)
	}
	return canceled, nil
}

var errNoJob = errors.New("ackafter: the job has a mistake that Run reports, or does not come from NewJob")

func (j *Job[Tx, T]) store(ctx context.Context, tx Tx, args T, timer *relaylink.Timer) error {
	if j == nil || j.outbox == nil {
		return errNoJob
	}
	body, err := json.Marshal(&args)
	if err == nil {
		_, err = decodeArgs[T](body) // Otherwise only the dead letter would show it.
	}
	if err != nil {
		return inbox.Permanent(fmt.Errorf("ackafter: job %q: %w: its arguments cannot be stored as JSON: %w", j.name, outbox.ErrInvalid, err))
	}
	job := relaylink.Job{Destination: driver.JobDestination(j.name), Body: body, Timer: timer}
	if j.lane != nil {
		job.Lane = j.lane(args)
	}
	j.warnIfIdle(ctx)
	if timer != nil && timer.Delay > 0 && timer.Delay < time.Millisecond {
		j.tinyDelay.Do(func() {
			j.log.WarnContext(ctx, "ackafter: a timer is due at once, because its delay is below a millisecond: a number needs a unit, as in 15*time.Minute",
				slog.String("job", j.name), slog.Duration("delay", timer.Delay))
		})
	}
	if err := j.outbox.AddJob(ctx, tx, job); err != nil {
		return fmt.Errorf("ackafter: job %q: %w", j.name, err)
	}
	return nil
}
