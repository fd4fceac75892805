package sqlstore

import (
	"context"

	"github.com/ackafter/ackafter/internal/driver"
)

// This file lists and changes the timers of jobs for an operator. addscheduled.go has what the program does to them.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md.

// ListTimers returns up to limit timers, the earliest first. Without f.Job it reads all timers.
func ListTimers(ctx context.Context, run Runner, f *driver.TimerFilter, limit int) ([]driver.JobRecord, error) {
	where := newCondition()
	if f.Job == "" {
		where.and(isJobRow)
	} else {
		where.equal("o.destination", driver.JobDestination(f.Job))
	}
	where.equal("o.tenant", f.Tenant)
	if f.ID != "" {
		where.and(`o.broker_key = ` + where.arg([]byte(f.ID)))
	}
	if !f.AfterTime.IsZero() {
		after := `{time ` + where.arg(f.AfterTime.UnixMicro()) + `}`
		where.and(`o.due_at >= ` + after + ` and (o.due_at > ` + after + ` or o.id > ` + where.arg(f.AfterRow) + `)`)
	}
	return readTimers(ctx, run, where, limit)
}

// timerColumns are the columns of row o of inbox_scheduled for readWaitingJobs.
const timerColumns = waitingJobColumns + `, o.due_at, o.due_at <= {now}`

func readTimers(ctx context.Context, run Runner, where *condition, limit int) ([]driver.JobRecord, error) {
	sql := `select ` + timerColumns + ` from @inbox_scheduled as o where ` + where.sql + ` order by o.due_at, o.id limit ` + where.arg(limit)
	return readWaitingJobs(ctx, run, statement(sql, where.args...), driver.JobTimer, driver.JobDue)
}

// ReadTimer returns the timer that has an id in a job and a tenant, or nil. An empty tenant means none.
func ReadTimer(ctx context.Context, run Runner, job, tenant, id string) (*driver.JobRecord, error) {
	if !Storable(job) || !Storable(tenant) || !Storable(id) {
		return nil, nil
	}
	query := statement(`select `+timerColumns+` from @inbox_scheduled as o {indexed-by inbox_scheduled_timer} where `+isTimer, tenant, driver.JobDestination(job), id)
	found, err := readWaitingJobs(ctx, run, query, driver.JobTimer, driver.JobDue)
	if err != nil || len(found) == 0 {
		return nil, err
	}
	return &found[0], nil
}

// DeleteTimer returns the statement that cancels a timer from ReadTimer. It changes no row if the timer is due, or was set
// to another time.
func DeleteTimer(t *driver.JobRecord) Statement { return changeTimer(t, "") }

// MakeTimerDue is like DeleteTimer, but makes the timer due now.
func MakeTimerDue(t *driver.JobRecord) Statement { return changeTimer(t, `due_at = {now}`) }

func changeTimer(t *driver.JobRecord, set string) Statement {
	return Change{
		Table: "inbox_scheduled", As: "o", Hint: `{indexed-by inbox_scheduled_timer}`, Set: set,
		Where: isTimer + ` and {filter due_at = {time $4} and due_at > {now}}`,
	}.With(t.Tenant, driver.JobDestination(t.Consumer), t.TimerID, t.At.UnixMicro())
}
