package outbox

import (
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/adapter"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/sourcelink"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

const (
	// jobLease is the duration of a lease, and so how long the jobs of a crashed process wait. A live process renews
	// its leases every third of this time.
	jobLease = 15 * time.Second
	// settleRest is the pause after acked rows were deleted. It lets further acks accumulate, so that they share a
	// transaction.
	settleRest = 20 * time.Millisecond
	// shareInterval is how often a source with deliveries looks for those that delay other processes.
	shareInterval = 250 * time.Millisecond
)

// jobSource delivers jobs to their consumer. A job is an outbox row that the service handles itself. jobSource is a
// broker.Source that reads the rows of one destination, and deletes each row after its ack.
//
// The rows form lanes (sequences that run in order), and the lanes are divided into buckets, which a process leases. A
// sender leases buckets for one batch. A jobSource instead keeps each bucket for as long as it has a row of that bucket
// in progress, so a slow job delays no other in its process. It must not delay other processes either. So the source
// takes back the jobs that a busy consumer has not started, and marks the row of a slow job as running, which makes
// other processes leave its lane out. A marked job without a lane no longer needs its bucket.
//
// This file has the deliveries. jobscan.go finds the rows, and jobkeeper.go deletes them and renews the leases.
//
// A lost lease does no harm. The bucket's new owner starts each lane from its oldest row, and the inbox recognizes the
// duplicates.
type jobSource struct {
	relay *relay
	lease driver.OutboxLease // the destination, and the token under which this source leases buckets

	offers  chan struct{} // the relay's poll has found rows
	settled chan struct{} // wakes the goroutine that runs keep
	hasRoom chan struct{} // a lane is no longer full
	closed  chan struct{}
	stop    func() // ends the goroutine that runs keep, and waits for it

	scan jobScan // only Receive uses it

	// leasing is a lock that take, share and settle hold. It keeps settle from releasing buckets that take has just
	// leased, but whose rows are not in held yet. And it keeps take from delivering a row whose predecessor share is
	// taking back.
	leasing   *semaphore.Weighted
	hasLeases bool // buckets may be leased, or rows marked; guarded by leasing

	mu       sync.Mutex
	held     map[int64]*broker.Delivery // by row id, until the row is nacked or deleted
	inLane   map[int64]int              // by lane, the deliveries that are neither acked nor nacked
	acked    []int64                    // the ids of the rows that are acked but not yet deleted
	marked   map[int64]time.Time        // by id, the rows that are or are to be marked as running, and when that was last stored
	changed  bool                       // settle has something new to store
	sharer   sourcelink.Sharer          // the consumer; nil before the first Receive
	recall   chan struct{}              // is closed, and then replaced, to revoke all current deliveries
	flow     broker.Flow                // whether the consumer runs, pauses or stops
	returned bool                       // deliveries were nacked or revoked, so pass is outdated
	pending  time.Time                  // see PendingSince
}

func newJobSource(r *relay, destination string) *jobSource {
	token := 1 + rand.Int64N(math.MaxInt64) //nolint:gosec // G404: it only has to be unique.
	return &jobSource{
		relay: r, lease: driver.OutboxLease{Destination: destination, Token: token, For: jobLease},
		offers: make(chan struct{}), settled: make(chan struct{}, 1), hasRoom: make(chan struct{}, 1), closed: make(chan struct{}),
		leasing: semaphore.NewWeighted(1), held: map[int64]*broker.Delivery{}, inLane: map[int64]int{}, marked: map[int64]time.Time{},
		recall: make(chan struct{}),
	}
}

// open starts the goroutine that deletes acked rows and renews the leases. That goroutine runs until Close and ignores
// the cancellation of ctx, because a stopping consumer still finishes its running jobs.
func (s *jobSource) open(ctx context.Context) broker.Source {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var keeper sync.WaitGroup
	keeper.Go(func() { s.keep(ctx) })
	s.stop = sync.OnceFunc(func() {
		close(s.closed)
		cancel()
		keeper.Wait()
	})
	return s
}

// offer tells Receive that the relay's poll has found rows. It blocks until Receive has run out of rows, and the relay
// does not poll for this destination meanwhile.
func (s *jobSource) offer(ctx context.Context) {
	select {
	case s.offers <- struct{}{}:
	case <-ctx.Done():
	}
}

// Describe implements broker.Describer. The description lets the checks at a start distinguish a job from a broker's
// consumer with the same name.
func (s *jobSource) Describe(context.Context) broker.Description {
	return broker.Description{Endpoints: []string{s.lease.Destination}, IsQueue: true, Lag: -1}
}

// counted updates PendingSince from a count of the outbox's backlog. at is the time at which the count began.
func (s *jobSource) counted(at time.Time, backlog []driver.OutboxBacklog) {
	for _, b := range backlog {
		if b.Destination == s.lease.Destination {
			at = timestamp.Earliest(at, timestamp.Earliest(b.Oldest, b.FirstAdded))
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = at
}

// PendingSince implements sourcelink.Table. It returns the time of the oldest row in the last count, or the time of
// that count. The count misses rows that were not committed yet. That is safe, because their jobs had not run either,
// so their keys are newer than the result.
func (s *jobSource) PendingSince() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pending
}

// Receive implements broker.Source.
func (s *jobSource) Receive(ctx context.Context, limit int) ([]*broker.Delivery, error) {
	sharer := sourcelink.Share(ctx) // Other processes read the same rows, so the consumer should take only what it can run soon.
	s.mu.Lock()
	s.sharer = sharer
	s.mu.Unlock()
	for backoff := (retry.Backoff{Most: maxOutageDelay}); ctx.Err() == nil; {
		batch, err := s.next(ctx, min(limit, s.relay.cfg.BatchSize))
		var deliveries []*broker.Delivery
		if len(batch) > 0 {
			deliveries, err = s.take(ctx, batch)
		}
		switch {
		case err != nil: // A setup error ends the relay's Run.
			backoff.Sleep(ctx)
		case len(deliveries) > 0:
			return deliveries, nil
		case len(batch) == 0 && !s.awaitRows(ctx):
			return nil, broker.ErrClosed
		}
	}
	return nil, ctx.Err()
}

// awaitRows waits until next may find rows. It returns false after Close.
func (s *jobSource) awaitRows(ctx context.Context) bool {
	select {
	case <-s.offers:
		s.scan.noteOffer()
	case <-s.hasRoom:
	case <-ctx.Done():
	case <-s.closed:
		return false
	}
	return true
}

// isFull reports whether a lane has as many deliveries in progress as it may have. The caller holds s.mu.
func (s *jobSource) isFull(lane int64) bool { return s.inLane[lane] >= maxPerLane }

// take leases the buckets of a batch, and returns deliveries for the rows that it got. The result is empty if other
// processes hold all of those buckets.
func (s *jobSource) take(ctx context.Context, batch []driver.OutboxEntry) ([]*broker.Delivery, error) {
	if err := s.leasing.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.leasing.Release(1)
	s.mu.Lock()
	isOutdated := s.returned
	s.mu.Unlock()
	if isOutdated { // An earlier row of one of the batch's lanes may have come back.
		return nil, nil
	}
	s.hasLeases = true
	ctx, cancel := retry.Outlast(ctx, settleGrace) // If a stop interrupted the call, the buckets could stay leased.
	defer cancel()
	var leased driver.OutboxBatch
	err := s.relay.call(ctx, s.lease.Destination, func(ctx context.Context) (err error) {
		leased, err = s.relay.store.LeaseOutbox(ctx, s.lease, batch)
		return err
	})
	if err != nil {
		return nil, err
	}
	s.relay.health.database(ctx, s.lease.Destination, nil)
	s.relay.expected.remove(leased.Rows)
	rows := s.scan.noteLeased(batch, leased)
	s.mu.Lock()
	defer s.mu.Unlock()
	mayHaveEmptyBucket := len(leased.Buckets) > 0 && len(rows) < len(batch)
	s.changed = s.changed || mayHaveEmptyBucket
	if mayHaveEmptyBucket || len(s.held) == 0 { // Without deliveries, keep sleeps for long.
		adapter.Notify(s.settled)
	}
	return s.deliver(context.WithoutCancel(ctx), rows), nil
}

// rowOf returns the outbox row of a delivery that deliver has made.
func rowOf(d *broker.Delivery) driver.OutboxEntry {
	row, _ := d.Tag.(driver.OutboxEntry)
	return row
}

// deliver converts leased rows into deliveries, and notes them as in progress. The caller holds s.mu.
func (s *jobSource) deliver(ctx context.Context, rows []driver.OutboxRecord) []*broker.Delivery {
	deliveries := make([]*broker.Delivery, len(rows))
	for i := range rows {
		row := &rows[i]
		m, lane := jobMessage(row, &s.relay.cfg)
		d := broker.NewDelivery(ctx, m, lane, s)
		d.Recall = s.recall
		d.Tag = row.OutboxEntry
		s.held[row.ID] = d
		s.inLane[row.Lane]++
		deliveries[i] = d
	}
	return deliveries
}

// SetFlow implements broker.FlowFollower. When the consumer pauses or stops, the source revokes its deliveries, so that
// the consumer nacks the jobs that have not started.
func (s *jobSource) SetFlow(flow broker.Flow) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if flow != s.flow && flow != broker.FlowNormal {
		close(s.recall)
		s.recall = make(chan struct{})
		s.returned = true
	}
	s.flow = flow
}

// Ack implements broker.Settler. It only notes the ack; keep deletes the row shortly afterwards.
func (s *jobSource) Ack(_ context.Context, d *broker.Delivery) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.acked = append(s.acked, rowOf(d).ID)
	s.finish(d)
	return nil
}

// Nack implements broker.Settler. It ignores the delay. A consumer nacks only after a revocation, when it is busy
// or when it stops, and never with a delay.
func (s *jobSource) Nack(_ context.Context, d *broker.Delivery, _ time.Duration) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.held, rowOf(d).ID)
	s.returned = true
	s.finish(d)
	return nil
}

// finish updates the lane's count after an ack or a nack, and wakes keep. The caller holds s.mu.
func (s *jobSource) finish(d *broker.Delivery) {
	lane := rowOf(d).Lane
	s.inLane[lane]--
	switch s.inLane[lane] {
	case 0:
		delete(s.inLane, lane)
	case maxPerLane - 1: // The lane was full until now.
		adapter.Notify(s.hasRoom)
	}
	s.changed = true
	adapter.Notify(s.settled)
}

// Close implements broker.Source. The consumer has settled every delivery before.
func (s *jobSource) Close(ctx context.Context) error {
	s.stop()
	return s.settle(ctx)
}
