package ackafter

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/primitives"
	"github.com/ackafter/ackafter/internal/relaylink"
	"github.com/ackafter/ackafter/internal/text/exactjson"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/pipeline"
)

// JobConfig configures a Job whose arguments have the type T. A nil *JobConfig selects all defaults. Its functions may be called
// concurrently, and must depend only on the arguments.
type JobConfig[T any] struct {
	// Key derives the job's business key from the JSON of its arguments, as keyfunc.JSON("Customer", "Month") does. The job then
	// runs once for that key, whoever adds it and however often. A job with the same key and other arguments is a conflict.
	// A time.Time in the key must be in UTC, or adding the job fails. Adding a dead letter's job again does not run it, unless its
	// arguments differ. The key keeps the arguments until it expires, so that the job can be repaired.
	//
	// Adding or changing a Key is a key change; see inbox.Config.PreviousKey. The key function of a job without a Key is
	// outbox.KeyFunc(). Default: nil, so each call of Add, After or At is a job of its own.
	Key keyfunc.Func

	// Retention is the window in which a key runs only once; see inbox.Config.Retention. Negative means forever. It is
	// required with a Key. Default without one: 7 days.
	//
	// With less than 30 days, each run of a key gives its jobs and messages new ids. Otherwise their ids depend only on the key
	// and the arguments, so a receiver with a longer window takes those of a second run for duplicates.
	Retention time.Duration

	// Tenant returns the tenant of a keyed job. Equal keys of different tenants are different keys. It needs a Key.
	// Default: nil, so the job has no tenant, and adding it fails if its cause or its timer has one.
	Tenant func(args T) string

	// Lane returns the lane of a job, which is its ordering group. Jobs with the same tenant and lane run one at a time,
	// in the order in which they were added. A timer counts as added when it becomes due. An empty lane means no order.
	// Default: nil, which means no order for any job.
	Lane func(args T) string

	// Inbox configures the consumer that runs the jobs, such as its Workers and Retry. Its Tenant must be nil, because the
	// tenant is stored with each job. Default: the defaults of inbox.Config.
	Inbox *inbox.Config

	// Pipeline configures a job from App.PipelineJob, and must be nil for any other. Its own Inbox must be nil.
	// Default: the defaults of pipeline.Config.
	Pipeline *pipeline.Config

	// AddOnly lets this process only add and cancel the jobs. Other processes run them. The handler may then be nil, but Key,
	// Tenant and Lane must be the same as theirs. Default: false.
	AddOnly bool
}

// check returns the first configuration error of the job with this name.
func (c *JobConfig[T]) check(name string) error {
	in := copyOf(c.Inbox)
	isKeyed := c.Key != nil
	lost := exactjson.LostField(reflect.TypeFor[T]())
	err := cmp.Or(
		driver.CheckConsumer(name), driver.CheckDestination(driver.JobDestination(name)),
		mistakeIf(in.Tenant != nil, "config: Inbox.Tenant: must be nil, because the tenant is stored with each job"),
		mistakeIf(lost != "", "its arguments are stored as JSON, which loses "+lost),
		mistakeIf(c.Retention != 0 && in.Retention != 0, "config: Retention and Inbox.Retention: set only one of them"),
		mistakeIf(isKeyed && c.Retention == 0 && in.Retention == 0 && !c.AddOnly,
			"config: Retention: a job with a Key must state for how long a key may be added again, because it runs again after that; negative means forever"),
		mistakeIf(c.Tenant != nil && !isKeyed, "config: Tenant: needs a Key; any other job has the tenant of its cause or its timer"),
		mistakeIf(isKeyed && primitives.IsNil(c.Key), "config: Key: must not be a nil pointer"),
	)
	if err == nil && isKeyed {
		if err := keyfunc.Validate(c.Key); err != nil {
			return fmt.Errorf("config: Key: %w", err)
		}
	}
	return err
}

// shortWindow is the Retention below which a job's key counts as recurring. It exceeds the default window of a receiver, and
// the longest time for which SQS keeps a message. The ids of outbox messages depend on it, so it must not change.
const shortWindow = 30 * 24 * time.Hour

// consumerKey returns the key function of the job's consumer.
func (c *JobConfig[T]) consumerKey() keyfunc.Func {
	if c.Key == nil {
		return outbox.KeyFunc()
	}
	in := copyOf(c.Inbox)
	window := cmp.Or(c.Retention, in.Retention)
	key := driver.JobKey{Func: c.Key, Tenancy: driver.WithoutTenants, Recurs: window > 0 && window < shortWindow}
	if c.Tenant != nil {
		key.Tenancy = driver.WithTenants
	}
	if !primitives.IsNil(in.PreviousKey) && in.PreviousKey.Definition() == outbox.KeyFunc().Definition() {
		key.PreviousTenant = storedTenant
	}
	return key
}

// storedTenant returns the tenant with which a job was added.
func storedTenant(m *broker.Message) string {
	tenant, _ := m.Headers.Get(relaylink.HeaderTenant)
	return string(tenant)
}

// tenantOf is the inbox.Config.Tenant of the job's consumer. A keyed job may have been added by a release that had no Key or no
// Tenant, so its tenant is read from the arguments again.
func (c *JobConfig[T]) tenantOf(m *broker.Message) (tenant string, err error) {
	stored := storedTenant(m)
	if c.Key == nil {
		return stored, nil
	}
	if c.Tenant != nil {
		var args T // An unknown field fails the attempt later, and that failure is retried.
		if err := json.Unmarshal(exactjson.TrimBOM(m.Body), &args); err != nil {
			return "", fmt.Errorf("decode the arguments as %T: %w", args, exactjson.WithoutValue(err, &args))
		}
		tenant = c.Tenant(args)
	}
	if stored != "" && stored != tenant {
		return "", errors.New("the job was added with a tenant that JobConfig.Tenant does not read from its arguments")
	}
	return tenant, nil
}

// newJob encodes the arguments of a job, and derives its key, its tenant and its lane. The error wraps outbox.ErrInvalid.
func (c *JobConfig[T]) newJob(name string, args T) (job relaylink.Job, err error) {
	job.Destination = driver.JobDestination(name)
	if job.Body, err = encodeArgs(args); err != nil {
		return job, fmt.Errorf("%w: its arguments cannot be stored as JSON: %w", outbox.ErrInvalid, err)
	}
	if c.Key != nil {
		if job.Key, err = keyfunc.Derive(c.Key, &broker.Message{Body: job.Body}); err != nil {
			return job, fmt.Errorf("%w: its arguments have no key in their JSON: %w", outbox.ErrInvalid, err)
		}
		if c.hasZoneInKey(args, job) {
			return job, fmt.Errorf("%w: its key has a time.Time that is not in UTC, so the same instant in another zone would run again: "+
				"call its method UTC, or format a date as a string", outbox.ErrInvalid)
		}
	}
	if c.Tenant != nil {
		job.Tenant = new(c.Tenant(args))
	}
	if c.Lane != nil {
		job.Lane = c.Lane(args)
	}
	return job, nil
}

// hasZoneInKey reports whether the key of job has the text of a time.Time outside UTC. It goes by the time's location and not by
// its offset, so that the result is the same on each machine and in each season.
func (c *JobConfig[T]) hasZoneInKey(args T, job relaylink.Job) bool {
	body, isRespelled := respellZonedTimes(args)
	if !isRespelled {
		return false
	}
	key, err := keyfunc.Derive(c.Key, &broker.Message{Body: body})
	return err == nil && key != job.Key
}
