package sqlstore

import (
	"cmp"
	"context"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// This file adds and cancels scheduled messages and the timers of jobs, in the caller's transaction. scheduled.go moves them
// into the outbox, and explains the macros.

const (
	// insertScheduled lacks its last value, the due time, and the closing parenthesis.
	insertScheduled = `insert into @inbox_scheduled (` + insertedColumns + `, has_own_id, timer_id, due_at)
values ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, {now}, $12, $13, `

	// replaceTimer ends that INSERT, so that it overwrites a timer with the same id unless that timer is due. Citus allows no
	// clock in the condition. The timer may have been added after this statement began, so its own time counts too.
	replaceTimer = `
on conflict (tenant, destination, timer_id) do update set lane = excluded.lane, message_id = excluded.message_id,
  headers = excluded.headers, body = excluded.body, consumer = excluded.consumer, message_key = excluded.message_key,
  job_key = excluded.job_key, cause_tenant = excluded.cause_tenant, created_at = excluded.created_at, due_at = excluded.due_at
where inbox_scheduled.due_at > excluded.created_at and inbox_scheduled.due_at > inbox_scheduled.created_at`

	// isTimer selects the timer of tenant $1 and destination $2 that has the id $3.
	isTimer = `{of-timer tenant} = $1 and {of-timer destination} = $2 and timer_id = $3 {route tenant = $1} {replan}`
)

// releaseTimerID clears the timer id of a timer that is already due, so that a new timer with that id does not replace
// it and both run. It is a Change because a Change locks no gap on MySQL. Two transactions that had locked the same gap
// would deadlock when they insert into it.
var releaseTimerID = Change{
	Table: "inbox_scheduled", As: "o", Hint: `{indexed-by inbox_scheduled_timer}`, Where: isTimer + ` and due_at <= {now}`, Set: `timer_id = null`,
}

// AddScheduled implements driver.OutboxWriter.AddScheduled. run uses the caller's transaction.
//
// With the mode driver.ReviseOnly it only updates an existing row. Otherwise a row without a TimerID is inserted. A
// timer replaces the stored timer with its id, unless that one is already due, or r.Mode is driver.AddIfMissing.
//
// Here and below, asSession runs the statements with the session's original role and search_path, which a handler may
// have changed.
func AddScheduled(ctx context.Context, d *Dialect, run Runner, r *driver.OutboxRecord) error {
	if r.Mode == driver.ReviseOnly {
		return asSession(ctx, d, run, "", revise(r))
	}
	dueAt := `{start} + {interval $14}` // Without a delay, the row is then due no later than its created_at.
	due := r.DueIn.Microseconds()
	if !r.DueAt.IsZero() {
		dueAt = `{time $14}`
		due = r.DueAt.Add(time.Microsecond - 1).UnixMicro() // Rounding down would send it early.
	}
	sql := insertScheduled + dueAt + `)`
	if r.TimerID == "" {
		return asSession(ctx, d, run, "inbox_scheduled", statement(sql, append(addedArgs(r), r.HasOwnID, nil, due)...))
	}
	args := append(addedArgs(r), r.HasOwnID, r.TimerID, due)
	if r.Mode == driver.AddIfMissing {
		return asSession(ctx, d, run, "inbox_scheduled", statement(sql+` on conflict (tenant, destination, timer_id) do nothing`, args...))
	}
	upsert := statement(sql+replaceTimer, args...).named(SetTimer)
	// MySQL tries this UPDATE before the upsert, which would lock index gaps.
	upsert.Change = &Change{
		Table: "inbox_scheduled", As: "o", Hint: `{indexed-by inbox_scheduled_timer}`,
		Where: `tenant = $1 and destination = $2 and timer_id = $13 and due_at > {now}`,
		Set: `lane = $3, message_id = $4, headers = $6, body = $7, consumer = $8, message_key = $9, job_key = $10, cause_tenant = $11,
  created_at = {now}, due_at = ` + dueAt,
	}
	// The upsert stores nothing if it meets a due timer that another transaction had not committed when releaseTimerID ran.
	// It has then locked that timer, so the second round succeeds.
	for stored := 0; stored == 0; {
		err := asSession(ctx, d, run, "inbox_scheduled", releaseTimerID.With(r.Tenant, r.Destination, r.TimerID), upsert.Count(&stored))
		if err != nil {
			return err
		}
	}
	return nil
}

// revise returns the write for the mode driver.ReviseOnly, which gives the content of r to a row that is already
// scheduled. It finds that row by its timer id, or else by its message id. The row must have been added by the handler
// of the same message as r.
func revise(r *driver.OutboxRecord) Statement {
	hasCause := ` and {filter consumer = $4 and message_key = $5 and ` + HasCauseTenant("$11") + `}`
	change := Change{
		Table: "inbox_scheduled", As: "o", Hint: `{indexed-by inbox_scheduled_timer}`, Where: isTimer + hasCause,
		Set: `lane = $6, broker_key = $7, headers = $8, body = $9, job_key = $10`,
	}
	if r.TimerID == "" {
		change.Hint = `{indexed-by inbox_scheduled_message}`
		change.Where = `{of-message tenant} = $1 and message_id = $3 and {filter destination = $2} {route tenant = $1} {replan}` + hasCause
	}
	m := &r.Message
	return change.With(r.Tenant, r.Destination, cmp.Or(r.TimerID, m.ID), r.Consumer, column.Key(r.MessageKey), r.Lane, m.Key, column.EncodeHeaders(m.Headers), m.Body,
		column.Key(r.JobKey), *cmp.Or(r.CauseTenant, &r.Tenant))
}

// CancelScheduled implements driver.OutboxWriter.CancelScheduled. It reports whether it has deleted a row. If a relay
// is moving the row at the same time, the first to lock the row wins.
func CancelScheduled(ctx context.Context, d *Dialect, run Runner, c *driver.Cancellation) (bool, error) {
	const withID = `from @inbox_scheduled as o {indexed-by inbox_scheduled_message}
where message_id = $1 {replan} and {filter $2 in ('', destination)} and `
	var deleted, withOwnID int
	var statements []Statement
	switch {
	case c.IsTimer: // A timer that is already due stays.
		pending := Change{Table: "inbox_scheduled", As: "o", Hint: `{indexed-by inbox_scheduled_timer}`, Where: isTimer + ` and due_at > {now}`}
		statements = append(statements, pending.With(c.Tenant, c.Destination, c.ID).named(CancelTimer))
	case c.LacksTenant: // Only a generated id identifies a row without its tenant. Count the rows that would need one.
		statements = append(statements, statement(`delete `+withID+`not has_own_id`, c.ID, c.Destination),
			statement(`select count(*) `+withID+`has_own_id`, c.ID, c.Destination).Scan(&withOwnID))
	case c.MayBeGenerated: // A generated id matches in any tenant, and an id that the program has chosen only in c.Tenant.
		statements = append(statements, statement(`delete `+withID+`({of-message tenant} = $3 or not has_own_id)`, c.ID, c.Destination, c.Tenant))
	default:
		statements = append(statements, statement(`delete `+withID+`{of-message tenant} = $3 {route tenant = $3}`, c.ID, c.Destination, c.Tenant))
	}
	statements[0] = statements[0].Count(&deleted)
	if err := asSession(ctx, d, run, "", statements...); err != nil {
		return false, err
	}
	if deleted == 0 && withOwnID > 0 {
		return false, driver.ErrTenantNeeded
	}
	return deleted > 0, nil
}
