package sqlstore

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling"
)

// This file stores a keyed job with its key, and finds jobs by their cause, which is the message whose handler has added
// them.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md.

// dropJob has the assignments that erase what keepJob has stored.
const dropJob = `job_args = null, job_lane = null, job_timer_id = null, cause_consumer = null, cause_key = null`

// keepJob returns the statement for driver.BatchNotes.RanJob. earlier is the number of jobs that have run before this one in its
// transaction. It is added to job_ran_at in microseconds, so that this column has their order even if the clock is coarse.
func keepJob(c *driver.Claim, m *broker.Message, earlier int) Statement {
	cause := driver.CauseOf(m)
	return statement(`update @inbox as i set job_args = $4, job_lane = $5, job_timer_id = $6, job_ran_at = {now} + {interval $7},
  cause_consumer = $8, cause_key = $9 where `+IsKey,
		ClaimKey(c).Args(NotNull(m.Body), column.Lane(c.Lane), m.Key, int64(earlier), Text(cause.Consumer), Text(cause.MessageKey))...)
}

// KeptJob is a keyed job that has run, as its key keeps it.
type KeptJob struct {
	// Message is the job's message, without its trace context. It is nil if the key keeps no job, as after an erasure.
	Message *broker.Message
	Lane    string
	RanAt   time.Time
}

// ReadKeptJobs returns the job of each key, in their order.
func ReadKeptJobs(ctx context.Context, run Runner, keys []Key) ([]KeptJob, error) {
	jobs := make([]KeptJob, len(keys))
	query := statement(`select t.n, i.job_args, i.job_timer_id, i.message_id, i.source, i.event_time, i.job_lane, i.job_ran_at,
  coalesce(i.cause_consumer, ''), coalesce(i.cause_key, '') from {list $1 tenant text, consumer text, message_key text} as t
{join-inbox i.tenant = t.tenant and i.consumer = t.consumer and i.message_key = t.message_key and i.job_args is not null {replan}}`,
		List(keys, func(k Key) []any { return k.Args() }))
	return jobs, run(ctx, query.Each(func(rows Rows) error {
		var n int
		var cause driver.Cause
		m := new(broker.Message)
		job := KeptJob{Message: m}
		err := rows.Scan(&n, (*bytesColumn)(&m.Body), (*bytesColumn)(&m.Key), &m.ID, &m.Source, (*column.Time)(&m.Time),
			(*laneColumn)(&job.Lane), (*column.Time)(&job.RanAt), &cause.Consumer, &cause.MessageKey)
		if err == nil {
			m.Headers = append(broker.Headers{{Name: handling.HeaderID, Value: []byte(m.ID)}}, cause.Headers()...)
			jobs[n-1] = job
		}
		return err
	}))
}

// CauseFilter selects jobs by their own tenant, and by the consumer and the key of their cause. MessageKey is required. The
// other fields match every job if they are empty.
type CauseFilter struct {
	driver.Key
	// Prefix applies to MessageKey as in driver.EraseRequest.
	Prefix bool
}

// matches reports whether f selects a cause. An unknown consumer matches only a filter without one.
func (f *CauseFilter) matches(cause driver.Cause) bool {
	isKey := slices.Contains(column.Forms(f.MessageKey), cause.MessageKey) || f.Prefix && hasParts(cause.MessageKey, f.MessageKey)
	return isKey && (f.Consumer == "" || f.Consumer == cause.Consumer)
}

// isCause returns the condition that matches does in Go, on the columns of a table with a cause. It adds its arguments to where.
func (f *CauseFilter) isCause(where *condition) string {
	return where.nested(func(cause *condition) {
		cause.equal("cause_consumer", f.Consumer)
		cause.messageKeys("cause_key", f.MessageKey, f.Prefix)
	})
}

// isParkedJob is true if row p of inbox_parked is a job that is not discarded. ";" follows ":" in ASCII.
const isParkedJob = `{bytewise p.source} > 'job:' and {bytewise p.source} < 'job;' and p.state <> 'discarded'`

// parkedJobsOf returns the failing and dead jobs that f selects, by id and without their bodies. Once any job has run, it reads
// the whole parked table: after a job is retired, another consumer can take its name and inherit its dead letters.
func parkedJobsOf(ctx context.Context, run Runner, f *CauseFilter) (found []driver.ParkedRecord, err error) {
	// A job runs under the lease of a bucket, whose row is never deleted.
	hasJobs, err := Exists(ctx, run, `from @inbox_outbox_leases where destination like $1`, driver.JobDestination("%"))
	if err != nil || !hasJobs {
		return nil, err
	}
	where := newCondition()
	where.equal("p.tenant", f.Tenant)
	where.and(isParkedJob + ` and (p.cause_key is null or ` + f.isCause(where) + `)`)
	query := statement(`select `+parkedColumns+`, case when p.cause_key is null then p.headers end, p.cause_key is not null
from @inbox_parked as p where `+where.sql+` order by p.id`, where.args...)
	return found, run(ctx, query.Each(func(rows Rows) error {
		var r driver.ParkedRecord
		var headers broker.Headers
		var isSelected bool
		err := rows.Scan(append(parkedDest(&r), (*headersColumn)(&headers), &isSelected)...)
		if isSelected || f.matches(causeInHeaders(r.Message.Source, headers)) {
			found = append(found, r)
		}
		return err
	}))
}

// causeInHeaders returns the cause of a parked job whose columns lack it. That is so in the rows of a repair, and in those of
// release 0.9.0, whose headers do not name the consumer.
func causeInHeaders(source string, headers broker.Headers) driver.Cause {
	if cause := driver.CauseOf(&broker.Message{Source: source, Headers: headers}); cause.MessageKey != "" {
		return cause
	}
	key, _ := headers.Get(handling.HeaderCause)
	return driver.Cause{MessageKey: string(key)}
}

// KeyedJobNames returns the consumers that have run as a keyed job or as a schedule, in order.
func KeyedJobNames(ctx context.Context, run Runner) ([]string, error) {
	query := statement(`select distinct consumer from @inbox_bindings where kind = $1 order by consumer`, string(driver.BindsJobKey))
	return Query(ctx, run, query, func(name *string) []any { return []any{name} })
}

// KeptJobsOf returns the keys of the keyed jobs that f selects and that have run. It reads all keys of keyed jobs, because an index
// on the cause would slow down every claim.
func (d *Dialect) KeptJobsOf(ctx context.Context, run Runner, f *CauseFilter, limit int) (found []Key, err error) {
	names, err := KeyedJobNames(ctx, run)
	for _, name := range names {
		if len(found) >= limit {
			break
		}
		scopes, err := d.FindScopes(ctx, run, "inbox", KeyRange{Tenant: f.Tenant, Consumer: name}, AllScopes)
		if err != nil {
			return nil, err
		}
		where := newCondition()
		where.inScopes(scopes)
		where.and(f.isCause(where))
		sql := `select ` + ofKey + ` from @inbox as i where ` + where.sql + ` limit ` + where.arg(limit-len(found))
		keys, err := Query(ctx, run, statement(sql, where.args...), func(k *Key) []any { return []any{&k.Tenant, &k.Consumer, &k.MessageKey} })
		if err != nil {
			return nil, err
		}
		found = append(found, keys...)
	}
	return found, err
}
