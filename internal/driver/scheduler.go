package driver

import (
	"context"

	"github.com/ackafter/ackafter/internal/retry"
)

// ScheduleQueue moves scheduled messages into the outbox when they are due. Until then, no method of OutboxQueue sees them.
type ScheduleQueue interface {
	// PollScheduled returns those of the destinations that have a row that is due by the database's clock. It
	// writes nothing.
	PollScheduled(ctx context.Context, destinations []string, pacer *retry.PollPacer) ([]string, error)

	// MoveScheduled moves up to limit due rows into the outbox in one transaction, and returns them without
	// headers and bodies. Each row is moved once, and those of a lane by DueAt and then by ID, whoever else
	// calls it. In the outbox a row has a new ID, and the later of DueAt and Message.Time as its Message.Time.
	MoveScheduled(ctx context.Context, destination string, limit int) ([]OutboxRecord, error)

	// ScanLanes returns the oldest ready rows of some lanes of the outbox, up to limit, by id and from one
	// snapshot. It ignores leases and writes nothing.
	ScanLanes(ctx context.Context, destination string, lanes []int64, limit int) ([]OutboxEntry, error)
}
