package outbox

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
)

// This file has the goroutine of a jobSource that deletes the acked rows, and holds on to no more leases than the
// process needs. The type jobSource is declared in jobsource.go.

// renewAfter is the age at which a lease, or the mark of a running job, is renewed.
const renewAfter = jobLease / 3

// keep deletes the acked rows and renews the leases, until ctx is canceled.
func (s *jobSource) keep(ctx context.Context) {
	var sharedAt, settledAt time.Time
	for wait := renewAfter; retry.SleepOrWake(ctx, wait, s.settled); {
		if time.Since(sharedAt) >= shareInterval {
			s.share(ctx)
			sharedAt = time.Now()
		}
		if s.needsSettling(settledAt) {
			settledAt = time.Now()
			for backoff := (retry.Backoff{Most: time.Second}); s.settle(ctx) != nil; {
				if !backoff.Sleep(ctx) {
					return
				}
			}
			retry.Sleep(ctx, settleRest)
		}
		s.mu.Lock()
		wait = renewAfter
		if len(s.held) > 0 {
			wait = shareInterval
		}
		s.mu.Unlock()
	}
}

// needsSettling reports whether there is something to store or to renew. settledAt is the time of the last settle.
func (s *jobSource) needsSettling(settledAt time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, storedAt := range s.marked {
		if time.Since(storedAt) >= renewAfter {
			return true
		}
	}
	return s.changed || time.Since(settledAt) >= renewAfter
}

// share takes back the jobs that wait for a busy consumer, and notes the slow ones, which settle then marks as running.
func (s *jobSource) share(ctx context.Context) {
	s.mu.Lock()
	sharer := s.sharer
	s.mu.Unlock()
	if sharer == nil || s.leasing.Acquire(ctx, 1) != nil {
		return
	}
	defer s.leasing.Release(1)
	sharer.ReturnWaiting(func(first *broker.Delivery, n int) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.inLane[rowOf(first).Lane] == n // Otherwise a later job is on its way to the consumer, and would run first.
	})
	slow := sharer.Slow()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range slow {
		id := rowOf(d).ID
		if _, isMarked := s.marked[id]; !isMarked && s.held[id] == d && !d.Settled() {
			s.marked[id] = time.Time{}
		}
	}
}

// settle deletes the acked rows, marks the slow jobs as running, renews the leases of the buckets that are still needed,
// and releases the other buckets.
func (s *jobSource) settle(ctx context.Context) error {
	_ = s.leasing.Acquire(context.WithoutCancel(ctx), 1) // Receive holds it only for one call of the store.
	defer s.leasing.Release(1)
	if !s.hasLeases {
		return nil
	}
	started := time.Now()
	result := s.result()
	err := s.relay.call(ctx, s.lease.Destination, func(ctx context.Context) error { return s.relay.store.SettleOutbox(ctx, s.lease, result) })
	if err != nil {
		return err
	}
	s.relay.health.database(ctx, s.lease.Destination, nil)
	deleted := slices.Concat(result.Published, result.Finished)
	if len(deleted) > 0 {
		s.relay.health.published(ctx, s.lease.Destination, len(deleted), noneFail)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.acked = s.acked[len(deleted):]
	for _, id := range deleted {
		delete(s.held, id)
	}
	for _, id := range slices.Concat(result.Finished, result.Returned) {
		delete(s.marked, id)
	}
	for _, id := range result.Running {
		s.marked[id] = started
	}
	s.hasLeases = result.Keep != 0 || len(s.marked) > 0
	return nil
}

// result returns what settle has to store now.
func (s *jobSource) result() (r driver.OutboxResult) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changed = false
	acked := slices.Sorted(slices.Values(s.acked))
	for id, d := range s.held {
		_, isAcked := slices.BinarySearch(acked, id)
		storedAt, isMarked := s.marked[id]
		switch {
		case isAcked && isMarked:
			r.Finished = append(r.Finished, id)
		case isAcked:
			r.Published = append(r.Published, id)
		case isMarked && time.Since(storedAt) >= renewAfter:
			r.Running = append(r.Running, id)
		}
		// A job with a lane keeps its bucket, because the consumer may also hold the lane's later jobs.
		if !isAcked && (!isMarked || d.Lane != "") {
			r.Keep |= 1 << rowOf(d).Bucket()
		}
	}
	for id := range s.marked {
		if s.held[id] == nil {
			r.Returned = append(r.Returned, id)
		}
	}
	slices.Sort(r.Published)
	return r
}
