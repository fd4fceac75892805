package outbox

import (
	"cmp"
	"context"
	"fmt"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/relaylink"
)

// This file stores the jobs and timers of ackafter.Job. The type link is declared in link.go. In a repair (an operator's rerun
// of handled messages), resend and insertScheduled drop what must not be added again.

// AddJobs implements relaylink.Outbox. It stores each job as an outbox row.
func (l link[Tx]) AddJobs(ctx context.Context, tx Tx, jobs []relaylink.Job) error {
	from := handling.CauseIn(ctx, tx) // the message or request that is being handled, if any
	trace := traceHeaders(ctx, &l.relay.cfg, from)
	// A job that is added by a job of the same name starts a trace of its own, with a link to its cause.
	if len(jobs) > 0 && jobs[0].Destination == driver.JobDestination(from.Consumer) {
		trace = linkedTrace(trace)
	}
	rows := make([]driver.OutboxRecord, len(jobs))
	for i := range jobs {
		var m Message
		var err error
		if rows[i], err = l.newJobRow(tx, &jobs[i], &m, byAdd, from, trace); err != nil {
			return inbox.Permanent(fmt.Errorf("job %d: %w", i, err))
		}
		l.relay.traceCreation(ctx, &m, &rows[i], trace)
	}
	return l.insert(ctx, tx, resend(rows, from))
}

// SetTimer implements relaylink.Outbox. It stores the job as a scheduled row, which starts a trace of its own.
func (l link[Tx]) SetTimer(ctx context.Context, tx Tx, job relaylink.Job, timer relaylink.Timer) error {
	if err := cmp.Or(checkTimer(timer.Tenant, timer.ID), checkDelay(timer.Delay)); err != nil {
		return err
	}
	from := handling.CauseIn(ctx, tx)
	m := Message{Tenant: cmp.Or(timer.Tenant, NoTenant), Key: []byte(timer.ID)}
	row, err := l.newJobRow(tx, &job, &m, bySchedule, from, linkedTrace(traceHeaders(ctx, &l.relay.cfg, from)))
	if err == nil && timer.At != nil {
		row.DueAt = *timer.At
		err = checkDueAt(row.DueAt)
	}
	if err != nil {
		return inbox.Permanent(err)
	}
	row.TimerID = timer.ID
	row.DueIn = max(timer.Delay, 0)
	return l.insertScheduled(ctx, tx, &row, from)
}

// JobRow implements relaylink.Outbox.
func (l link[Tx]) JobRow(job relaylink.Job) (driver.OutboxRecord, error) {
	var none Tx // Only a handler's transaction matters for the id.
	return l.newJobRow(none, &job, new(Message), byAdd, handling.Cause{}, nil)
}

// newJobRow completes m, which has only the tenant and the id of a timer, and returns the job's row. The other arguments are
// those of newRow.
func (l link[Tx]) newJobRow(tx Tx, job *relaylink.Job, m *Message, way string, from handling.Cause, trace broker.Headers) (driver.OutboxRecord, error) {
	m.Destination, m.Body = job.Destination, job.Body
	if job.Key != "" {
		if err := addressKeyed(job, m, from); err != nil {
			return driver.OutboxRecord{}, err
		}
	}
	row, err := l.newRow(tx, m, way, from, trace)
	row.JobKey = job.Key
	// Jobs are unordered, even a timer with its Key, unless they name a lane. Each tenant has its own lanes.
	row.Lane = hashLane(ownLane(row.Message.ID))
	if job.Lane != "" {
		row.Lane = hashLane(row.Tenant + "\x00" + job.Lane)
	}
	return row, err
}

// addressKeyed sets the tenant of a keyed job's message. That tenant is part of the key, so it comes only from the arguments.
// Otherwise two callers could add the same job for different tenants, and it would run twice.
func addressKeyed(job *relaylink.Job, m *Message, from handling.Cause) error {
	tenant := ""
	if job.Tenant != nil {
		tenant = *job.Tenant
	}
	isTimer := m.Tenant != ""
	switch given := tenantOf(m.Tenant, from); {
	case job.Tenant == nil && given != "":
		return fmt.Errorf("%w: its cause or its timer has a tenant, but a keyed job takes its tenant only from its arguments: set JobConfig.Tenant", ErrInvalid)
	case isTimer && given != tenant:
		return fmt.Errorf("%w: the timer's tenant differs from the one that JobConfig.Tenant reads from the arguments", ErrInvalid)
	case job.Destination == driver.JobDestination(from.Consumer) && job.Key == from.MessageKey && tenant == from.Tenant:
		return fmt.Errorf("%w: the handler adds a job with its own key, which would be a duplicate and never run: make the period or the count a part of the Key", ErrInvalid)
	}
	m.Tenant = cmp.Or(tenant, NoTenant)
	return nil
}

// CancelTimer implements relaylink.Outbox. It deletes a timer that is not yet due, and reports whether there was one.
// When a repair runs the handler again, it deletes nothing.
func (l link[Tx]) CancelTimer(ctx context.Context, tx Tx, destination, tenant, id string) (bool, error) {
	if err := checkTimer(tenant, id); err != nil {
		return false, err
	}
	from := handling.CauseIn(ctx, tx)
	if !mayCancel(destination, from) {
		return false, nil
	}
	canceled, err := l.store.CancelScheduled(ctx, tx, driver.Cancellation{Destination: destination, Tenant: tenantOf(tenant, handling.Cause{}), ID: id, IsTimer: true})
	if canceled {
		// A repair needs to know which timers its take-back (the function that reverses the first run) has canceled.
		from.Run.NoteCanceled(handling.Timer{Destination: destination, ID: id})
	}
	return canceled, err
}

// checkTimer returns a permanent ErrInvalid if a timer's tenant or id is invalid.
func checkTimer(tenant, id string) error {
	switch {
	case tenant != NoTenant && !isName(tenant):
		return inbox.Permanent(fmt.Errorf("%w: the tenant must be at most %d bytes of UTF-8 without NUL", ErrInvalid, maxName))
	case id == "" || !isName(id):
		return inbox.Permanent(fmt.Errorf("%w: the timer's id must be 1 to %d bytes of UTF-8 without NUL", ErrInvalid, maxName))
	}
	return nil
}
