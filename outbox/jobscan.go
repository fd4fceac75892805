package outbox

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
)

// This file finds the rows that a jobSource takes next, at a cost per job that does not grow with the backlog. A scan
// lists the oldest rows, and is only as long as the jobs taken since the last one justify. If none of its rows can be
// taken, as when one lane has filled it, a sweep finds the other lanes, and the first rows of those are listed too.
//
// The type jobSource is declared in jobsource.go.

const (
	// shortScan is the least limit of a scan. A backlog below it is simply scanned again whenever a poll finds rows.
	shortScan = 256
	// scannedPerJob is how many rows the next scan may list for each job that was taken.
	scannedPerJob = 16
	// lanesPerScan and rowsPerLane limit a scan of the lanes that the sweep has found.
	lanesPerScan = 100
	rowsPerLane  = 100
	// maxSweptLanes limits the memory for those lanes. The sweep waits while it has that many.
	maxSweptLanes = 100_000
)

// jobScan is what a jobSource knows about the rows of its destination.
type jobScan struct {
	pass    *pass           // the listed rows that are not delivered yet; nil before the first offer
	passEnd time.Time       // when pass becomes outdated
	pacer   retry.PollPacer // limits the rate of expensive scans

	// These apply to the current pass.
	scanned, taken int
	foreign        [driver.OutboxBuckets]bool // another process has the bucket
	exhausted      map[int64]bool             // the lanes in which a scan would find nothing more to take

	// These are used only with a backlog.
	sweep     sweep
	nextSweep time.Time      // an offer does not continue the sweep before this time
	swept     []int64        // the lanes that may have rows, in the order in which they were found
	isSwept   map[int64]bool // the same lanes
}

func (c *jobScan) hasBacklog() bool { return c.scanned >= shortScan }

// noteOffer makes the next call of next look for new rows.
func (c *jobScan) noteOffer() {
	if c.pass == nil {
		c.pass = &pass{}
	}
	if !c.hasBacklog() {
		c.passEnd = time.Time{}
	} else if time.Now().After(c.nextSweep) {
		c.sweep.isAtEnd = false
	}
}

// noteLeased removes a batch from the pass, and also all rows of the buckets that another process has. It returns the
// rows to deliver, which leaves out the lanes in which another process has a running job.
func (c *jobScan) noteLeased(batch []driver.OutboxEntry, leased driver.OutboxBatch) []driver.OutboxRecord {
	running := map[int64]bool{}
	wasRead := make(map[int64]bool, len(batch))
	for i := range leased.Rows {
		row := &leased.Rows[i]
		wasRead[row.ID] = true
		running[row.Lane] = running[row.Lane] || row.Running
	}
	inBatch := make(map[int64]bool, len(batch))
	for _, row := range batch {
		inBatch[row.ID] = true
		c.foreign[row.Bucket()] = !slices.Contains(leased.Buckets, row.Bucket())
		if running[row.Lane] || !wasRead[row.ID] { // Another process works on the lane.
			c.exhausted[row.Lane] = true
		}
	}
	c.pass.remove(batch, func(row driver.OutboxEntry) bool {
		return inBatch[row.ID] || c.foreign[row.Bucket()] || running[row.Lane]
	})
	rows := slices.DeleteFunc(leased.Rows, func(row driver.OutboxRecord) bool { return running[row.Lane] })
	c.taken += len(rows)
	return rows
}

// next returns the rows to take now. It skips the rows of full lanes, because they would fill the consumer's queue and
// keep the other lanes waiting.
func (s *jobSource) next(ctx context.Context, limit int) (batch []driver.OutboxEntry, err error) {
	c := &s.scan
	if c.pass == nil || s.relay.pauses.of(s.lease.Destination) != nil { // no rows found yet, or paused by an operator
		return nil, nil
	}
	if err := s.scanIfOutdated(ctx); err != nil {
		return nil, err
	}
	for mayFindMore := true; mayFindMore && err == nil; {
		s.mu.Lock()
		batch = c.pass.nextExcept(limit, s.isFull)
		s.mu.Unlock()
		switch {
		case len(batch) > 0, !c.hasBacklog():
			return batch, nil
		case c.taken*scannedPerJob >= c.scanned && len(c.pass.lanes()) == 0: // The pass is used up.
			c.passEnd = time.Time{}
			err = s.scanIfOutdated(ctx)
		default:
			mayFindMore, err = s.lookFurther(ctx)
		}
	}
	return nil, err
}

// scanIfOutdated scans the table again if the pass is outdated, and builds a new pass.
func (s *jobSource) scanIfOutdated(ctx context.Context) error {
	c := &s.scan
	s.mu.Lock()
	isOutdated := s.returned || time.Now().After(c.passEnd)
	s.returned = false
	s.mu.Unlock()
	if !isOutdated {
		return nil
	}
	c.passEnd = time.Time{} // If the scan fails, the pass stays outdated.
	retry.Sleep(ctx, c.pacer.Rest(ctx))
	started := time.Now()
	var rows []driver.OutboxEntry
	err := s.relay.call(ctx, s.lease.Destination, func(ctx context.Context) (err error) {
		s.mu.Lock()
		limit := min(shortScan+len(s.held)+scannedPerJob*c.taken, scanLimit)
		s.mu.Unlock()
		rows, err = s.relay.store.ScanOutbox(ctx, s.lease.Destination, limit, &c.pacer)
		return err
	})
	if err != nil {
		return err
	}
	s.relay.health.database(ctx, s.lease.Destination, nil)
	// The slower the scan was, the longer its result is used.
	c.passEnd = time.Now().Add(max(maxPassTime, passPerScan*time.Since(started)))
	c.scanned, c.taken = len(rows), 0
	c.exhausted = map[int64]bool{}
	clear(c.foreign[:])
	c.pass = newPass(s.available(rows))
	if c.hasBacklog() {
		c.sweep.rewind()
	} else {
		c.sweep, c.swept, c.isSwept = sweep{}, nil, nil
	}
	return nil
}

// available returns those of the listed rows that are not in progress. It leaves out each lane that has a running job
// in another process, or a revoked delivery, whose nack the lane has to wait for.
func (s *jobSource) available(rows []driver.OutboxEntry) []driver.OutboxEntry {
	s.mu.Lock()
	defer s.mu.Unlock()
	blocked := map[int64]bool{}
	for _, d := range s.held {
		if d.Recalled() {
			blocked[rowOf(d).Lane] = true
		}
	}
	for _, row := range rows {
		if row.Running && s.held[row.ID] == nil {
			blocked[row.Lane] = true
		}
	}
	return slices.DeleteFunc(rows, func(row driver.OutboxEntry) bool { return s.held[row.ID] != nil || blocked[row.Lane] })
}

// lookFurther takes one step in the search for rows behind the scan. It returns false if there is none to take.
func (s *jobSource) lookFurther(ctx context.Context) (bool, error) {
	c := &s.scan
	if lanes := s.lanesToScan(); len(lanes) > 0 {
		return true, s.scanLanes(ctx, lanes)
	}
	if c.sweep.isAtEnd || len(c.swept) >= maxSweptLanes {
		return false, nil
	}
	if c.isSwept == nil {
		c.isSwept = map[int64]bool{}
	}
	return true, c.sweep.advance(ctx, s.relay, s.lease.Destination, func(row driver.OutboxEntry) bool {
		delete(c.exhausted, row.Lane)
		if !c.isSwept[row.Lane] {
			c.isSwept[row.Lane] = true
			c.swept = append(c.swept, row.Lane)
		}
		return true
	})
}

// lanesToScan returns the first swept lanes that may have a row to take, and have none in the pass.
func (s *jobSource) lanesToScan() (lanes []int64) {
	c := &s.scan
	if len(c.swept) == 0 {
		return nil
	}
	inPass := c.pass.lanes()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, lane := range c.swept {
		if !inPass[lane] && !c.exhausted[lane] && !c.foreign[lane%driver.OutboxBuckets] && !s.isFull(lane) {
			if lanes = append(lanes, lane); len(lanes) == lanesPerScan {
				break
			}
		}
	}
	return lanes
}

// scanLanes adds the first rows of lanes to the pass, and forgets the lanes that have none.
func (s *jobSource) scanLanes(ctx context.Context, lanes []int64) error {
	c := &s.scan
	started := time.Now()
	var rows []driver.OutboxEntry
	err := s.relay.call(ctx, s.lease.Destination, func(ctx context.Context) (err error) {
		rows, err = s.relay.store.ScanJobLanes(ctx, s.lease.Destination, lanes, rowsPerLane)
		return err
	})
	if err != nil {
		return err
	}
	c.nextSweep = time.Now().Add(restPerScan * time.Since(started)) // Without an index by lane, the scan can be slow.
	listed := map[int64]int{}
	for _, row := range rows {
		listed[row.Lane]++
	}
	for _, lane := range lanes {
		c.exhausted[lane] = true
		if listed[lane] == 0 {
			delete(c.isSwept, lane)
		}
	}
	c.swept = slices.DeleteFunc(c.swept, func(lane int64) bool { return !c.isSwept[lane] })
	rows = s.available(rows)
	for _, row := range rows {
		c.exhausted[row.Lane] = listed[row.Lane] < rowsPerLane
	}
	c.pass.add(rows)
	return nil
}
