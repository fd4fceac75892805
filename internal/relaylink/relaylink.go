// Package relaylink gives App and its test harness access to operations of an outbox that package outbox does not
// export. An outbox embeds a [Handle], and [Of] retrieves the operations from it.
package relaylink

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
)

// HeaderTenant is the header that carries the tenant of a job's message.
const HeaderTenant = "ackafter-tenant"

// Outbox lists the unexported operations of an outbox. Its methods may be called concurrently.
type Outbox[Tx any] interface {
	// Wake makes a running relay do its periodic work now: read its pauses, move scheduled messages that are due into
	// the outbox, and poll. It does not block.
	Wake()

	// Accept adds codes to outbox.Config.AcceptFindings. It must be called before Run.
	Accept(codes []string)

	// CancelIn cancels a scheduled message like Cancel of package outbox, but only within one destination.
	CancelIn(ctx context.Context, tx Tx, destination, tenant, id string) (bool, error)

	// AddJobs stores jobs of one destination in tx, or none of them. Its errors are those of Outbox.Add.
	AddJobs(ctx context.Context, tx Tx, jobs []Job) error

	// SetTimer stores a job that is due later. Its errors are those of Outbox.ScheduleAfter.
	SetTimer(ctx context.Context, tx Tx, job Job, timer Timer) error

	// JobRow returns the row for a job that no handler has caused, without storing it.
	JobRow(job Job) (driver.OutboxRecord, error)

	// CancelTimer deletes a timer that is not due, and reports whether there was one.
	CancelTimer(ctx context.Context, tx Tx, destination, tenant, id string) (bool, error)

	// ServeJobs makes the relay hand the messages of a destination to a source instead of a publisher. It must be
	// called before the outbox's Run. open returns that source, and must be called at most once.
	ServeJobs(destination string) (open func(context.Context) broker.Source)
}

// Job is work that a service gives to itself: an outbox message that goes to a consumer on the same database, without a
// broker.
type Job struct {
	Destination string
	// Lane is an ordering group: the jobs of a tenant with the same Lane run in order. Empty: no order.
	Lane string
	Body []byte
	// Key is the business key of a keyed job, or empty.
	Key string
	// Tenant is nil unless the job's arguments say what its tenant is.
	Tenant *string
}

// Timer says when a job is due, and under which name it can be replaced and canceled.
type Timer struct {
	Tenant, ID string
	// At is the time at which the job is due. If it is nil, the job is due after Delay.
	At    *time.Time
	Delay time.Duration
}

// Handle is embedded in an outbox.
type Handle[Tx any] struct{ outbox Outbox[Tx] }

// NewHandle returns the Handle of an outbox.
func NewHandle[Tx any](o Outbox[Tx]) Handle[Tx] { return Handle[Tx]{o} }

func (h *Handle[Tx]) linked() Outbox[Tx] { return h.outbox }

// Of returns the Outbox of a type that embeds a Handle.
func Of[Tx any](holder interface{ linked() Outbox[Tx] }) Outbox[Tx] { return holder.linked() }
