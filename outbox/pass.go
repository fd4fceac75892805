package outbox

import (
	"cmp"
	"slices"

	"github.com/ackafter/ackafter/internal/driver"
)

const (
	// scanLimit is how many rows one pass lists. A long transaction elsewhere keeps deleted rows in the
	// index, and each scan has to step over them. A long list spreads that cost over many batches.
	scanLimit = 10_000
	// maxBatchBytes limits the size of a batch. A batch always has at least one row, even if that row is larger.
	maxBatchBytes = 4 << 20
	// maxPerLane limits a lane's share of a batch. Its messages are sent one after another, so more
	// would delay the other lanes.
	maxPerLane = 20
)

// pass holds the rows that one scan of the outbox has found and that are still to be sent. They are grouped by bucket,
// and each lane by id. A lane is a sequence of messages that must be sent in order, and a bucket is a group of lanes that
// one relay leases at a time.
//
// The scan reads one snapshot. If it sees a message, it also sees all unpublished messages that were
// committed before that one was added. So a pass keeps the order if it sends each lane from the front,
// and drops the rest of a lane when a row fails.
type pass struct {
	buckets [driver.OutboxBuckets][]driver.OutboxEntry
}

func newPass(rows []driver.OutboxEntry) *pass {
	p := &pass{}
	p.add(rows)
	return p
}

// add appends rows from one snapshot, which are ordered by id. The pass must have no other rows of their lanes.
func (p *pass) add(rows []driver.OutboxEntry) {
	for _, row := range rows {
		p.buckets[row.Bucket()] = append(p.buckets[row.Bucket()], row)
	}
}

// lanes returns the set of the lanes that have rows in the pass.
func (p *pass) lanes() map[int64]bool {
	all := map[int64]bool{}
	for _, rows := range p.buckets {
		for _, row := range rows {
			all[row.Lane] = true
		}
	}
	return all
}

// next returns up to limit rows and leaves them in the pass. It starts with the bucket that has the
// oldest row. It uses as few buckets as it can, which leaves the others to other relays.
func (p *pass) next(limit int) []driver.OutboxEntry {
	return p.nextExcept(limit, func(int64) bool { return false })
}

// nextExcept returns up to limit rows as next does, but leaves out the lanes for which skips returns true.
func (p *pass) nextExcept(limit int, skips func(lane int64) bool) (batch []driver.OutboxEntry) {
	buckets := slices.DeleteFunc(slices.Clone(p.buckets[:]), func(rows []driver.OutboxEntry) bool { return len(rows) == 0 })
	slices.SortFunc(buckets, func(a, b []driver.OutboxEntry) int { return cmp.Compare(a[0].ID, b[0].ID) })
	bytes := 0
	ofLane := map[int64]int{}
	for _, rows := range buckets {
		for _, row := range rows {
			if ofLane[row.Lane] == maxPerLane || skips(row.Lane) {
				continue
			}
			bytes += row.Size
			tooLarge := len(batch) > 0 && bytes > maxBatchBytes
			if len(batch) == limit || tooLarge {
				return batch
			}
			ofLane[row.Lane]++
			batch = append(batch, row)
		}
	}
	return batch
}

// remove deletes the rows for which match is true from the buckets that batch uses.
func (p *pass) remove(batch []driver.OutboxEntry, match func(driver.OutboxEntry) bool) {
	for i, row := range batch {
		// A batch is grouped by bucket, so this visits each bucket once.
		if b := row.Bucket(); i == 0 || b != batch[i-1].Bucket() {
			p.buckets[b] = slices.DeleteFunc(p.buckets[b], match)
		}
	}
}

// splitWave selects the rows for one call of Publish, which is called a wave: at most one row of each lane, namely its
// first. rest has the other rows. Rows that have failed before never share a wave with new ones, because one message's
// failure can lose the confirmations of the others in its call.
func splitWave(rows []*driver.OutboxRecord, delayed *delayedLanes) (wave, rest []*driver.OutboxRecord) {
	seen := make(map[int64]bool, len(rows))
	for _, row := range rows {
		likeFirst := (row.Attempts > 0) == (rows[0].Attempts > 0) && delayed.has(row.Lane) == delayed.has(rows[0].Lane)
		if seen[row.Lane] || !likeFirst {
			rest = append(rest, row)
		} else {
			wave = append(wave, row)
		}
		seen[row.Lane] = true
	}
	return wave, rest
}
