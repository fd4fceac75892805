package operations

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// In this file's SQL, @ precedes a table's name, and braces hold a macro; see internal/sqlstore/macros.md.

// MaxCount limits the counts whose comments refer to it, so that counting does not scan a large table.
const MaxCount = 1_000_000

// sampleRows is about how many rows are read to estimate the number of keys in a large table.
const sampleRows = 50_000

// Stats describes the size and use of the inbox. It is not one snapshot: several queries fill it.
type Stats struct {
	// Keys is the number of keys of the selected consumers.
	Keys int64
	// Estimated means that Keys and ConsumerStats.Keys come from a sample. PostgreSQL tables with
	// more than MaxCount rows are sampled.
	Estimated bool
	// Bytes is the size of the key table and its indexes, with all shards on Citus. On MySQL it comes from the
	// server's statistics. On SQLite it is the size of the file.
	Bytes int64
	// Purge is the progress of the purge, which covers all consumers.
	Purge PurgeStats
	// Consumers is ordered by name.
	Consumers []ConsumerStats
	// Outbox counts the unsent messages of each destination, as Admin.CountOutbox does. It is empty if a consumer is
	// selected.
	Outbox []driver.OutboxBacklog
	// Scheduled counts the timers of each job and the scheduled messages of each destination, up to MaxCount. It is empty if a
	// consumer is selected.
	Scheduled []driver.ScheduledBacklog
	// Schedules has the schedules among the selected consumers.
	Schedules []Schedule
	// Pauses has the pauses of the selected consumers and, if no consumer is selected, of the destinations. It includes
	// both the operators' pauses and those that processes report.
	Pauses []driver.Pause
	// States has the selected consumers that have a state or a report.
	States map[string]ConsumerState
	// Relays has the last report of each relay for each of its destinations, unless a consumer is selected.
	Relays []driver.Instance
	// UnfinishedUnknown means that ConsumerStats.Unfinished was not counted, because the tables are too large: the keys
	// are Estimated, and pipelines have recorded MaxCount or more steps.
	UnfinishedUnknown bool
	// UndonePartial means that ConsumerStats.Undone may be too low, because only the newest 10,000 rows of the audit
	// log (the record of operators' actions) are searched.
	UndonePartial bool
	// Repairs has the incomplete repairs (an operator's reruns of handled messages) of the selected consumers.
	Repairs []Repair
}

// PurgeStats is the progress of the purge, the background task that deletes expired keys. Before the first purge,
// Worker and the times are zero.
//
// The purge has two phases. It first takes the keys that expired within a range of time, and records them in the
// horizons, which say for each source up to where its keys are purged. After a grace period (inbox.Purge.Grace), it
// deletes the keys of that range.
type PurgeStats struct {
	// Worker is the process that last advanced the purge, at UpdatedAt.
	Worker    string
	UpdatedAt time.Time
	// RecordedTo is the expiry time up to which the first phase has recorded the keys.
	RecordedTo time.Time
	// Pending is the number of ranges that are recorded, but whose keys are not yet deleted.
	Pending int64
}

// ConsumerStats is the part of Stats for one consumer.
type ConsumerStats struct {
	// Consumer has only its Name unless Registered is true. Keys claimed with Store.Claim need no registration.
	Consumer
	Registered bool
	// Instances is the number of processes with a heartbeat in the last 30 s.
	Instances int64

	// Keys includes the Expired keys, which wait for the purge. OldestExpiry is zero if no key has expired.
	Keys, Expired int64
	OldestExpiry  time.Time
	// LastMinute and LastHour count recently handled keys, up to MaxCount. They are measured only if
	// Retention is positive, and may omit keys that were handled under another retention.
	LastMinute, LastHour int64

	// These count the parked messages by state: those that get another attempt, those that wait behind an earlier
	// parked message of their lane, and the dead letters.
	Retry, Waiting, Dead int64
	// Conflicts and OutsideWindow count the parked messages with those reasons.
	Conflicts, OutsideWindow int64
	// OldestParked is when the oldest parked message was parked. OldestPending is the same without the dead letters. Each
	// is zero if there is no such message.
	OldestParked, OldestPending time.Time
	// Duplicates counts later deliveries of parked messages, including discarded ones.
	Duplicates int64

	// Unfinished counts the pipeline runs that have called another service and then stopped, and that have no parked
	// message to continue them, such as the runs of HTTP requests. Admin.OpenCalls and Admin.UnfinishedCalls list their
	// calls.
	Unfinished int64
	// Notices counts the calls to other services whose key was deleted before their run was finished or undone, so that
	// an operator has to check them; see Admin.Notices. The count of all consumers together stops at ReadLimit.
	Notices int64
	// Undone counts the keys that an operator has deleted with Admin.Undo, and whose messages have not run again; see
	// Admin.UndoneKeys.
	Undone int64
}

// Stats implements inboxadmin.Admin.Stats. consumer selects one consumer; an empty name selects all.
func (a *Admin) Stats(ctx context.Context, consumer string) (Stats, error) {
	r := &statsReader{admin: a, only: consumer}
	stats, err := r.read(ctx, []statsPart{
		{"keys", r.readKeys}, {"expired keys", r.readExpired}, {"parked messages", r.readParked},
		{"recently handled keys", r.readRates}, {"size", r.readSize}, {"purge's progress", r.readPurge}, {"outbox", r.readOutbox},
		{"pauses", r.readPauses}, {"running instances", r.readInstances}, {"unfinished runs", r.readUnfinished}, {"notices", r.countNotices},
		{"undone keys", r.countUndone}, {"repairs", r.readRepairs}, {"schedules", r.readSchedules},
	})
	if err == nil && consumer != "" && r.consumers[consumer] == nil {
		return Stats{}, fmt.Errorf("inboxadmin: consumer %q: %w", consumer, inbox.ErrNotFound)
	}
	return stats, err
}

// statsReader is the state of one call of Stats or Summary.
type statsReader struct {
	admin     *Admin
	only      string // the selected consumer; empty: all
	now       time.Time
	stats     Stats
	consumers map[string]*ConsumerStats
}

// statsPart fills some fields of Stats.
type statsPart struct {
	what string // names the part in an error
	read func(context.Context) error
}

// read lists the registered consumers and then reads the parts in order.
func (r *statsReader) read(ctx context.Context, parts []statsPart) (_ Stats, err error) {
	if r.now, err = r.admin.Now(ctx); err != nil {
		return Stats{}, err
	}
	registered, err := r.admin.Consumers(ctx)
	if err != nil {
		return Stats{}, err
	}
	r.consumers = map[string]*ConsumerStats{}
	for _, c := range registered {
		if r.only == "" || c.Name == r.only {
			r.consumers[c.Name] = &ConsumerStats{Consumer: c, Registered: true}
		}
	}
	for _, part := range parts {
		if err := part.read(ctx); err != nil {
			return Stats{}, fmt.Errorf("inboxadmin: read the %s: %w", part.what, err)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(r.consumers)) {
		r.stats.Consumers = append(r.stats.Consumers, *r.consumers[name])
	}
	return r.stats, nil
}

// selectedConsumer matches the consumer $1, or all if $1 is empty.
const selectedConsumer = `($1 = '' or consumer = $1)`

// consumer returns the entry of a consumer, and adds it if it is missing.
func (r *statsReader) consumer(name string) *ConsumerStats {
	if r.consumers[name] == nil {
		r.consumers[name] = &ConsumerStats{Name: name}
	}
	return r.consumers[name]
}

// readKeys counts the keys of each consumer. In a table of more than MaxCount rows, it counts a sample and scales it
// up. The macro {by-consumer} is the cheapest grouping that includes the consumer. On MySQL and SQLite that is by
// tenant and consumer, so one consumer can have several result rows, which are added up.
func (r *statsReader) readKeys(ctx context.Context) error {
	a := r.admin
	rows, err := a.dialect.SQL().EstimateKeys(ctx, a.read)
	if err != nil {
		return err
	}
	from := "@inbox"
	args := []any{r.only}
	factor := 1.0
	if rows > MaxCount {
		factor = rows / sampleRows
		r.stats.Estimated = true
		from = "@inbox tablesample system (cast($2 as double precision))"
		args = append(args, 100/factor) // the sample's size, in percent
	}
	return a.query(ctx, `select consumer, count(*) from `+from+` where `+selectedConsumer+` group by {by-consumer}`, func(rows sqlstore.Rows) error {
		var name string
		var n int64
		err := rows.Scan(&name, &n)
		n = int64(float64(n) * factor)
		r.consumer(name).Keys += n
		r.stats.Keys += n
		return err
	}, args...)
}

// readExpired counts the expired keys that the purge may delete: those that no waiting message or repair still needs.
func (r *statsReader) readExpired(ctx context.Context) error {
	all, err := r.admin.countExpired(ctx, `@inbox as i where expires_at <= $2 and `+sqlstore.IsNotAwaited+` and `+selectedConsumer, r.only, r.now)
	for _, e := range all {
		c := r.consumer(e.Consumer)
		c.Expired = e.Count
		c.OldestExpiry = e.Oldest
		c.Keys = max(c.Keys, e.Count) // The sample may have missed them.
	}
	return err
}

// farFuture is later than any expiry.
var farFuture = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// readRates fills LastMinute and LastHour. It finds recent keys by their expiry, because processed_at has no index. A
// key that was handled at time t expires at t plus the retention. In the query, $1 and $4 are the bounds of the expiry,
// $2 is the start of the period, and $3 is the consumer.
func (r *statsReader) readRates(ctx context.Context) error {
	a := r.admin
	recent := `select count(*) from (select 1 from @inbox
		where expires_at > $1 and expires_at <= $4 and processed_at > $2 and consumer = $3 limit ` + strconv.Itoa(MaxCount) + `) recent`
	for _, c := range r.consumers {
		if c.Retention <= 0 {
			continue
		}
		// In a large table, an upper bound keeps the query from reading the keys of consumers with a longer retention.
		until := farFuture
		if r.stats.Estimated {
			until = r.now.Add(c.Retention).Add(expirySlack)
		}
		for period, count := range map[time.Duration]*int64{time.Minute: &c.LastMinute, time.Hour: &c.LastHour} {
			since := r.now.Add(-period)
			if err := a.run(ctx, statement(recent, since.Add(c.Retention), since, c.Name, until).Scan(count)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *statsReader) readParked(ctx context.Context) error {
	_, err := r.countParked(ctx, `@inbox_parked where `+selectedConsumer, r.only)
	return err
}

// countParked adds some parked messages to their consumers' counts, and returns their number. from is the SQL after
// FROM that selects them.
func (r *statsReader) countParked(ctx context.Context, from string, args ...any) (total int64, err error) {
	err = r.admin.query(ctx, `select consumer, state, reason, count(*), coalesce(sum(duplicates), 0), min(parked_at)
		from `+from+` group by consumer, state, reason`, func(rows sqlstore.Rows) error {
		var g driver.ParkedGroup
		var n, duplicates int64
		if err := rows.Scan(&g.Consumer, &g.State, &g.Reason, &n, &duplicates, (*column.Time)(&g.First)); err != nil {
			return err
		}
		c := r.consumer(g.Consumer)
		c.Duplicates += duplicates
		total += n
		switch g.State {
		case driver.ParkedRetry:
			c.Retry += n
		case driver.ParkedWaiting:
			c.Waiting += n
		case driver.ParkedDead:
			c.Dead += n
		default: // A discarded message counts only toward Duplicates and total.
			return nil
		}
		switch g.Reason {
		case inbox.ReasonConflict:
			c.Conflicts += n
		case inbox.ReasonOutsideWindow:
			c.OutsideWindow += n
		}
		c.OldestParked = timestamp.Earliest(c.OldestParked, g.First)
		if g.State != driver.ParkedDead {
			c.OldestPending = timestamp.Earliest(c.OldestPending, g.First)
		}
		return nil
	}, args...)
	return total, err
}

func (r *statsReader) readSize(ctx context.Context) (err error) {
	r.stats.Bytes, err = r.admin.dialect.SQL().MeasureKeys(ctx, r.admin.read)
	return err
}

// readPurge fills Stats.Purge. inbox_purges has a single row, and inbox_marks has one for each range of keys that is
// recorded but not yet deleted.
func (r *statsReader) readPurge(ctx context.Context) error {
	a := r.admin
	p := &r.stats.Purge
	err := a.run(ctx, statement(`select marked_to, worker, updated_at, (select count(*) from @inbox_marks) from @inbox_purges`).Scan((*column.Time)(&p.RecordedTo), &p.Worker, (*column.Time)(&p.UpdatedAt), &p.Pending))
	if p.Worker == "" { // No purge has run yet, so the row still has the meaningless times that the migration inserted.
		*p = PurgeStats{Pending: p.Pending}
	}
	return err
}

func (r *statsReader) readOutbox(ctx context.Context) (err error) {
	if r.only != "" {
		return nil
	}
	if r.stats.Outbox, err = r.admin.CountOutbox(ctx); err == nil {
		r.stats.Scheduled, err = r.admin.store.CountScheduled(ctx, MaxCount)
	}
	return err
}

// Summary is the part of Stats that shows whether the consumers keep up.
type Summary struct {
	// Consumers is ordered by name. Their Keys, LastMinute, LastHour, Duplicates, Unfinished and Undone are not measured.
	Consumers []ConsumerStats
	// Purge and Outbox have the same meaning as in Stats.
	Purge  PurgeStats
	Outbox []driver.OutboxBacklog
	// Scheduled is as in Stats, but each count stops at ReadLimit.
	Scheduled []driver.ScheduledBacklog
	// Jobs names the consumers that are jobs or schedules.
	Jobs []string
	// States, Pauses and Relays have the same meaning as in Stats.
	States map[string]ConsumerState
	Pauses []driver.Pause
	Relays []driver.Instance

	// These report that there are ReadLimit or more expired keys, pending parked messages, dead letters
	// or outbox messages. The counts and ages of that kind are then lower bounds.
	ExpiredCapped, PendingCapped, DeadCapped, OutboxCapped bool
}

// Summary returns the backlogs of all consumers. Unlike Stats, it stops counting each backlog at ReadLimit.
func (a *Admin) Summary(ctx context.Context) (Summary, error) {
	r := &summaryReader{admin: a}
	stats, err := r.read(ctx, []statsPart{
		{"expired keys", r.readFirstExpired}, {"parked messages", r.readSomeParked}, {"pauses", r.readPauses}, {"running instances", r.readInstances},
		{"purge's progress", r.readPurge}, {"outbox", r.readSomeOutbox}, {"notices", r.countNotices}, {"jobs", r.readJobs},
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

// readFirstExpired counts the keys that the purge may delete, among the ReadLimit keys that expired first.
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

// readSomeParked counts up to ReadLimit pending messages and, separately, up to ReadLimit dead letters, so that many dead
// letters do not hide pending messages.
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

// readJobs fills Summary.Jobs and Summary.Scheduled.
func (r *summaryReader) readJobs(ctx context.Context) (err error) {
	if r.summary.Jobs, err = r.admin.jobNames(ctx); err == nil {
		r.summary.Scheduled, err = r.admin.store.CountScheduled(ctx, ReadLimit)
	}
	return err
}

// readSomeOutbox counts up to ReadLimit outbox messages by destination. A message with attempts was rejected by the
// broker.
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
