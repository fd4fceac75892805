package sqlstore

import (
	"context"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// This file finds jobs for an operator, by their key, their timer's id or the key of their cause. No index has those
// columns, because it would slow down every job. So each query reads all jobs of its table, and needs a deadline.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md.

// TextRange is the range [From, To) in the order of bytes.
type TextRange struct{ From, To string }

// JobSearch selects the jobs that have a key, a timer's id or a cause in one of the ranges.
type JobSearch struct {
	Ranges []TextRange
	// Tenant is the job's own. Consumer is its name, or the consumer of its cause. Empty: all.
	Tenant, Consumer string
	// Limit applies to each table.
	Limit int
}

// jobColumns names the columns of a table that a JobSearch compares. An empty key is not compared.
type jobColumns struct{ key, timerID, causeKey string }

// inRanges returns the condition that one of the columns is in one of the ranges. It adds its arguments to where.
func (s *JobSearch) inRanges(where *condition, c jobColumns) string {
	alternatives := []string{"false"}
	between := func(name string, from, to any) {
		alternatives = append(alternatives, name+` >= `+where.arg(from)+` and `+name+` < `+where.arg(to))
	}
	for _, r := range s.Ranges {
		if c.key != "" {
			between(c.key, r.From, r.To)
		}
		between(c.timerID, []byte(r.From), []byte(r.To))
		between(c.causeKey, r.From, r.To)
	}
	return `(` + strings.Join(alternatives, ` or `) + `)`
}

// matches reports whether s selects a job of its tenant.
func (s *JobSearch) matches(j *driver.JobRecord) bool {
	inRange := func(text string) bool {
		return slices.ContainsFunc(s.Ranges, func(r TextRange) bool { return text >= r.From && text < r.To })
	}
	ofConsumer := s.Consumer == "" || s.Consumer == j.Consumer || s.Consumer == j.Cause.Consumer
	return ofConsumer && (inRange(j.MessageKey) || inRange(j.TimerID) || inRange(j.Cause.MessageKey))
}

// isJobRow is true if row o of inbox_scheduled or inbox_outbox is a job. ";" follows ":" in ASCII.
const isJobRow = `o.destination > 'job:' and o.destination < 'job;'`

// waiting returns the condition on row o of inbox_scheduled or inbox_outbox.
func (s *JobSearch) waiting() *condition {
	where := newCondition()
	where.and(isJobRow)
	where.equal("o.tenant", s.Tenant)
	if s.Consumer != "" {
		where.and(`(o.destination = ` + where.arg(driver.JobDestination(s.Consumer)) + ` or o.consumer = ` + where.arg(s.Consumer) + `)`)
	}
	where.and(s.inRanges(where, jobColumns{"o.job_key", "o.broker_key", "o.message_key"}))
	return where
}

// Timers returns the selected jobs that have not joined the outbox yet, the earliest first.
func (s *JobSearch) Timers(ctx context.Context, run Runner) ([]driver.JobRecord, error) {
	return readTimers(ctx, run, s.waiting(), s.Limit)
}

// Due returns the selected jobs that are in the outbox, the oldest first.
func (s *JobSearch) Due(ctx context.Context, run Runner) ([]driver.JobRecord, error) {
	where := s.waiting()
	sql := `select ` + waitingJobColumns + `, o.created_at, ` + isRunning + ` from @inbox_outbox as o where ` + where.sql + ` order by o.id limit ` + where.arg(s.Limit)
	return readWaitingJobs(ctx, run, statement(sql, where.args...), driver.JobDue, driver.JobRunning)
}

const waitingJobColumns = `o.id, o.tenant, o.destination, o.job_key, o.broker_key, o.message_id, o.consumer, o.message_key`

// readWaitingJobs runs a query of waitingJobColumns, a time and a boolean. The boolean chooses between the two states.
func readWaitingJobs(ctx context.Context, run Runner, query Statement, ifFalse, ifTrue driver.JobState) (found []driver.JobRecord, err error) {
	err = run(ctx, query.Each(func(rows Rows) error {
		j := driver.JobRecord{State: ifFalse}
		var destination string
		var timerID []byte
		var isTrue bool
		err := rows.Scan(&j.Row, &j.Tenant, &destination, &j.MessageKey, (*bytesColumn)(&timerID), &j.MessageID, &j.Cause.Consumer, &j.Cause.MessageKey,
			(*column.Time)(&j.At), &isTrue)
		j.Consumer, _ = driver.JobOf(destination)
		j.TimerID = string(timerID)
		if isTrue {
			j.State = ifTrue
		}
		found = append(found, j)
		return err
	}))
	return found, err
}

// Parked returns the selected jobs that are failing or dead, the newest first. SQL cannot compare the cause of a row that
// has it only in its headers, so the final choice is made here.
func (s *JobSearch) Parked(ctx context.Context, run Runner) (found []driver.JobRecord, err error) {
	where := newCondition()
	where.equal("p.tenant", s.Tenant)
	where.and(isParkedJob + ` and (p.cause_key is null or ` + s.inRanges(where, jobColumns{"p.message_key", "p.broker_key", "p.cause_key"}) + `)`)
	query := statement(`select `+parkedColumns+`, p.broker_key, coalesce(p.cause_consumer, ''), coalesce(p.cause_key, ''), case when p.cause_key is null then p.headers end
from @inbox_parked as p where `+where.sql+` order by p.id desc`, where.args...)
	err = run(ctx, query.Each(func(rows Rows) error {
		p := new(driver.ParkedRecord)
		j := driver.JobRecord{State: driver.JobParked, Parked: p}
		var timerID []byte
		var headers broker.Headers
		err := rows.Scan(append(parkedDest(p), (*bytesColumn)(&timerID), &j.Cause.Consumer, &j.Cause.MessageKey, (*headersColumn)(&headers))...)
		j.Key, j.TimerID, j.MessageID, j.At = p.Key, string(timerID), p.Message.ID, p.ChangedAt()
		if len(headers) > 0 {
			j.Cause = causeInHeaders(p.Message.Source, headers)
		}
		if p.State == driver.ParkedDead {
			j.State = driver.JobDead
		}
		if len(found) < s.Limit && s.matches(&j) {
			found = append(found, j)
		}
		return err
	}))
	return found, err
}

// Done returns the selected jobs of a keyed job that have run, the newest first. It does not compare their own keys,
// which a search of the keys finds.
func (s *JobSearch) Done(ctx context.Context, d *Dialect, run Runner, name string) (found []driver.JobRecord, err error) {
	scopes, err := d.FindScopes(ctx, run, "inbox", KeyRange{Tenant: s.Tenant, Consumer: name}, AllScopes)
	if err != nil {
		return nil, err
	}
	where := newCondition()
	where.inScopes(scopes)
	if s.Consumer != name {
		where.equal("i.cause_consumer", s.Consumer)
	}
	where.and(s.inRanges(where, jobColumns{"", "i.job_timer_id", "i.cause_key"}))
	sql := `select ` + ofKey + `, i.job_timer_id, i.message_id, coalesce(i.cause_consumer, ''), coalesce(i.cause_key, ''), i.processed_at
from @inbox as i where ` + where.sql + ` order by i.processed_at desc limit ` + where.arg(s.Limit)
	err = run(ctx, statement(sql, where.args...).Each(func(rows Rows) error {
		j := driver.JobRecord{State: driver.JobDone}
		var timerID []byte
		err := rows.Scan(&j.Tenant, &j.Consumer, &j.MessageKey, (*bytesColumn)(&timerID), &j.MessageID, &j.Cause.Consumer, &j.Cause.MessageKey, (*column.Time)(&j.At))
		j.TimerID = string(timerID)
		found = append(found, j)
		return err
	}))
	return found, err
}
