package driver

import "context"

// Scheduler is implemented by an OutboxStore that keeps messages until they are due. Until a relay has moved
// them, no method of OutboxQueue sees them. If the store implements OutboxAdmin, it obeys OutboxFilter.Scheduled.
//
// The errors of AddScheduled and CancelScheduled wrap ErrNoSchema if migration 9 has not run.
type Scheduler[Tx any] interface {
	ScheduleQueue

	// AddScheduled is OutboxStore.AddOutbox for a row with a DueAt.
	AddScheduled(ctx context.Context, tx Tx, row OutboxRecord) error

	// CancelScheduled deletes the tenant's scheduled rows with this Message.ID in tx, and reports whether there
	// was one. If tx commits, such a row is never moved.
	CancelScheduled(ctx context.Context, tx Tx, tenant, messageID string) (bool, error)
}

// ScheduleQueue is what a relay needs of a Scheduler. Its methods may be called concurrently.
type ScheduleQueue interface {
	// PollScheduled returns those of the destinations that have a row that is due by the database's clock. It
	// writes nothing. The error wraps ErrSchemaVersion if migration 9 has not run.
	PollScheduled(ctx context.Context, destinations []string) ([]string, error)

	// MoveScheduled moves up to limit due rows into the outbox in one transaction, and returns them without
	// headers and bodies. Each row is moved once, and those of a lane by DueAt and then by ID, whoever else
	// calls it. In the outbox a row has a new ID, and the later of DueAt and Message.Time as its Message.Time.
	MoveScheduled(ctx context.Context, destination string, limit int) ([]OutboxRecord, error)

	// ScanLanes returns the oldest ready rows of some lanes of the outbox, up to limit, by id and from one
	// snapshot. It ignores leases and writes nothing.
	ScanLanes(ctx context.Context, destination string, lanes []int64, limit int) ([]OutboxEntry, error)
}
