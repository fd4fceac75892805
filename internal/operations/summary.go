package operations

import (
	"context"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// Summary is the part of Stats that shows whether the consumers keep up.
type Summary struct {
	// Consumers is ordered by name. Their Keys, LastMinute, LastHour, Duplicates, Unfinished and Undone are not measured.
	Consumers []ConsumerStats
	// Purge and Outbox are those of Stats.
	Purge  PurgeStats
	Outbox []driver.OutboxBacklog
	// These are those of Stats too.
	States map[string]ConsumerState
	Pauses []driver.Pause
	Relays []driver.Instance

	// These report that there are ReadLimit or more expired keys, pending parked messages, dead letters
	// or outbox messages. The counts and ages of that kind are then lower bounds.
	ExpiredCapped, PendingCapped, DeadCapped, OutboxCapped bool
}

// Summary returns the backlogs of all consumers. Unlike Stats, it stops counting each backlog at ReadLimit.
func (a *Admin) Summary(ctx context.Context) (Summary, error) {
	r := &summaryReader{statsReader: statsReader{admin: a}}
	stats, err := r.read(ctx, []statsPart{
		{"expired keys", r.readFirstExpired}, {"parked messages", r.readSomeParked}, {"pauses", r.readPauses}, {"running instances", r.readInstances},
		{"purge's progress", r.readPurge}, {"outbox", r.readSomeOutbox}, {"notices", r.countNotices},
	})
	if err != nil {
		return Summary{}, err
	}
	r.summary.Consumers = stats.Consumers
	r.summary.Purge = stats.Purge
	r.summary.States = stats.States
	r.summary.Pauses = stats.Pauses
	r.summary.Relays = stats.Relays
	return r.summary, nil
}

// summaryReader is the state of one call of Summary.
type summaryReader struct {
	statsReader
	summary Summary
}

func (r *summaryReader) readFirstExpired(ctx context.Context) error {
	all, err := r.admin.countExpired(ctx, firstExpired, r.now, ReadLimit)
	var total int64
	for _, e := range all {
		c := r.consumer(e.Consumer)
		c.Expired = e.Count
		c.OldestExpiry = e.Oldest
		total += e.Count
	}
	r.summary.ExpiredCapped = total == ReadLimit
	return err
}

// readSomeParked limits the two kinds separately, so that many dead letters do not hide pending messages.
func (r *summaryReader) readSomeParked(ctx context.Context) error {
	for states, capped := range map[string]*bool{sqlstore.IsPending: &r.summary.PendingCapped, `p.state = 'dead'`: &r.summary.DeadCapped} {
		total, err := r.countParked(ctx, `(select consumer, state, reason, 0 as duplicates, parked_at from @inbox_parked as p
  where `+states+` limit $1) as some_rows`, ReadLimit)
		if err != nil {
			return err
		}
		*capped = total == ReadLimit
	}
	return nil
}

func (r *summaryReader) readSomeOutbox(ctx context.Context) error {
	s := &r.summary
	var total int64
	err := r.admin.query(ctx, `select destination, count(*), count(*) filter (where attempts > 0), min(created_at)
from (select destination, attempts, created_at from @inbox_outbox limit $1) as some_rows
group by destination order by destination`, func(rows sqlstore.Rows) error {
		var b driver.OutboxBacklog
		err := rows.Scan(&b.Destination, &b.Messages, &b.Refused, (*column.Time)(&b.Oldest))
		s.Outbox = append(s.Outbox, b)
		total = total + b.Messages
		return err
	}, ReadLimit)
	s.OutboxCapped = total == ReadLimit
	return err
}
