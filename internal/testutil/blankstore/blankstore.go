// Package blankstore is the base of the fake stores in tests that need simulated time.
package blankstore

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/schema/tables"
)

// Store answers the background jobs of a consumer or a relay as an empty database would. A fake store embeds it, and
// overrides the methods that its test uses. The methods that handle messages panic.
//
// Store keeps only checkpoints, which record how far a consumer has got. If they vanished, the consumer would conclude
// that a failover has lost commits. The zero value is ready, and may be used concurrently.
type Store[Tx any] struct {
	unimplemented[Tx]
	checkpoints checkpoints
}

type unimplemented[Tx any] = driver.Store[Tx]

func (*Store[Tx]) Check(context.Context) error                         { return nil }
func (*Store[Tx]) CheckAccess(context.Context, tables.Use) error       { return nil }
func (*Store[Tx]) Register(context.Context, driver.Registration) error { return nil }
func (*Store[Tx]) Classify(error) driver.Class                         { return driver.ClassMessage }
func (*Store[Tx]) PoolSize() int                                       { return 0 }
func (*Store[Tx]) ExpectPart(string, bool)                             {}
func (*Store[Tx]) SingleWriter() bool                                  { return false }
func (*Store[Tx]) Sharded() bool                                       { return false }
func (*Store[Tx]) ConfigFindings() []driver.Finding                    { return nil }
func (*Store[Tx]) Schedules() driver.Schedules                         { return nil }
func (*Store[Tx]) LaneHolds() driver.LaneHolds                         { return noHolds{} }
func (s *Store[Tx]) Checkpoints() driver.Checkpoints                   { return &s.checkpoints }

func (*Store[Tx]) Advise(context.Context, driver.AdviceRequest) ([]driver.Finding, error) {
	return nil, nil
}

func (*Store[Tx]) SampleServer(context.Context, bool) (driver.ServerSample, error) {
	return driver.ServerSample{}, errors.ErrUnsupported
}

func (*Store[Tx]) SweepOutbox(context.Context, string, int64, int) ([]driver.OutboxEntry, error) {
	return nil, nil
}

func (s *Store[Tx]) SQLPool() any { return s }

func (*Store[Tx]) Bindings(context.Context, driver.Registrant) ([]driver.StoredBinding, error) {
	return nil, nil
}

func (*Store[Tx]) Registrations(context.Context) (driver.Registrations, error) {
	return driver.Registrations{}, nil
}

func (*Store[Tx]) Bind(context.Context, driver.Registrant, []driver.Binding, func(driver.Registrations) error) error {
	return nil
}

func (*Store[Tx]) FindKey(context.Context, string, driver.Tenancy, func(driver.StoredKey) bool) (bool, error) {
	return false, nil
}

func (*Store[Tx]) SaveInstances(context.Context, []driver.Instance, bool) error { return nil }
func (*Store[Tx]) Instances(context.Context, string) ([]driver.Instance, error) { return nil, nil }

func (*Store[Tx]) Pauses(context.Context, bool) ([]driver.Pause, error) { return nil, nil }
func (*Store[Tx]) EndPause(context.Context, driver.Pause) (bool, error) { return false, nil }

func (*Store[Tx]) SavePause(_ context.Context, p driver.Pause, _ time.Duration) (driver.Pause, error) {
	return p, nil
}

func (*Store[Tx]) Beat(context.Context, string, driver.RunRecord) ([]driver.RunRecord, error) {
	return nil, nil
}

func (*Store[Tx]) EndRuns(context.Context, string, ...string) error       { return nil }
func (*Store[Tx]) MarkStart(context.Context, driver.Claim) (int, error)   { return 0, nil }
func (*Store[Tx]) UnmarkStart(context.Context, driver.Claim, bool) error  { return nil }
func (*Store[Tx]) SaveReplays(context.Context, driver.ReplayReport) error { return nil }

func (*Store[Tx]) Purge(context.Context, driver.PurgeRequest) (driver.PurgeStep, error) {
	return driver.PurgeStep{Wait: -1}, nil
}

func (*Store[Tx]) Lease(context.Context, driver.LeaseRequest) (driver.Leased, error) {
	return driver.Leased{Next: -1}, nil
}

func (*Store[Tx]) PurgeDead(context.Context, string, time.Duration, bool, int) (int, error) {
	return 0, nil
}

func (*Store[Tx]) PurgeDiscarded(context.Context, string, time.Duration, int) (int, error) {
	return 0, nil
}

func (*Store[Tx]) AddReading(context.Context, string, time.Time, time.Time, time.Duration) (time.Time, error) {
	return time.Time{}, nil
}

func (*Store[Tx]) CatchUp(context.Context, string, time.Time) (time.Time, error) {
	return time.Time{}, nil
}

func (*Store[Tx]) ListParked(context.Context, driver.ParkedFilter) ([]driver.ParkedRecord, error) {
	return nil, nil
}

func (*Store[Tx]) CountParked(context.Context, string, int) (driver.ParkedCount, error) {
	return driver.ParkedCount{}, nil
}

func (*Store[Tx]) GroupParked(context.Context, driver.ParkedFilter) ([]driver.ParkedGroup, error) {
	return nil, nil
}

func (*Store[Tx]) GetParked(context.Context, int64) (*driver.ParkedRecord, error) {
	return nil, driver.ErrNotFound
}

func (*Store[Tx]) CountScheduled(context.Context, int) ([]driver.ScheduledBacklog, error) {
	return nil, nil
}

func (*Store[Tx]) PollScheduled(context.Context, []string, *retry.PollPacer) ([]string, error) {
	return nil, nil
}

// Notes implements driver.BatchNotes and Reopen without any effect. A fake batch embeds it.
type Notes struct{}

func (Notes) Sealed() bool                  { return false }
func (Notes) Skipped(int, string)           {}
func (Notes) RanJob(int, *broker.Message)   {}
func (Notes) ContinuedWith(int, string)     {}
func (Notes) TookBack(int, *driver.Rerun)   {}
func (Notes) HandledWith(int, string)       {}
func (Notes) TxUnused() bool                { return false }
func (Notes) NewFindings() []driver.Finding { return nil }

func (Notes) Reopen(context.Context, int, driver.ReopenOptions) (driver.Reopened, error) {
	return driver.Reopened{}, driver.ErrLeftInPlan
}

type noHolds struct{ driver.LaneHolds }

func (noHolds) Held(context.Context, string, *retry.PollPacer) ([]driver.HeldRow, error) {
	return nil, nil
}

func (noHolds) Instances(context.Context, string) ([]driver.Instance, error) { return nil, nil }
func (noHolds) Now(context.Context) (time.Time, error)                       { return time.Now(), nil }

// checkpoints are those of a server that never loses a commit.
type checkpoints struct {
	driver.Checkpoints
	mu   sync.Mutex
	rows map[string]driver.Checkpoint
}

func (c *checkpoints) Read(context.Context, []string) (driver.CheckpointState, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return driver.CheckpointState{Rows: maps.Clone(c.rows)}, nil
}

func (c *checkpoints) ReadPrimary(ctx context.Context, names []string) (driver.CheckpointState, error) {
	return c.Read(ctx, names)
}

func (c *checkpoints) Save(_ context.Context, _ string, allow func(driver.CheckpointState) bool, changes []driver.CheckpointChange) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !allow(driver.CheckpointState{Rows: maps.Clone(c.rows)}) {
		return nil
	}
	if c.rows == nil {
		c.rows = map[string]driver.Checkpoint{}
	}
	for _, change := range changes {
		c.rows[change.Name] = driver.Checkpoint{Position: change.Position, SavedAt: time.Now()}
	}
	return nil
}

func (*checkpoints) Sweep(context.Context) error                                  { return nil }
func (*checkpoints) Losses(context.Context, string) ([]driver.Loss, error)        { return nil, nil }
func (*checkpoints) PrimaryLosses(context.Context, string) ([]driver.Loss, error) { return nil, nil }

func (*checkpoints) LaggingSequences(context.Context) ([]driver.LaggingSequence, error) {
	return nil, nil
}
