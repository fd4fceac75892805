package sqlstore

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// This file has the SQL of the outbox: the table of messages that a relay publishes and then deletes. Each row has a
// destination and a lane, and the rows of one lane are published in order. The lanes of a destination are divided into
// buckets, which relays lease. If the broker rejects a row, the row gets a retry_at and blocks ("holds") its lane until
// then. Identifiers call such a row refused.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {replan}, {indexed-by} and
// {read-by-index} only guide the planner. {filter X} is the condition X, for which PostgreSQL then uses no index.
// {route} adds a condition that only Citus needs.

// chunkSizes are the numbers of rows that an INSERT can have, the largest first. With so few statement texts, the connections'
// caches of prepared statements stay small.
var chunkSizes = []int{64, 16, 4, 1}

// maxChunkBytes limits the keys, headers and bodies in a multi-row INSERT. MySQL rejects a statement that exceeds
// max_allowed_packet, and a driver that interpolates arguments can double their size.
const maxChunkBytes = 1 << 20

// insertedColumns are the columns of a new row. insertedArgs returns the values for all of them except created_at.
const insertedColumns = `tenant, destination, lane, message_id, broker_key, headers, body, consumer, message_key, job_key, cause_tenant, created_at`

// HasCauseTenant returns the condition that the message which has caused a row of inbox_outbox or inbox_scheduled has the tenant in
// the parameter. The row's own tenant can be another, because a handler may name one for a timer, a keyed job or a message.
// COALESCE would fail on Citus, where the two columns have different collations.
func HasCauseTenant(parameter string) string {
	return `(cause_tenant = ` + parameter + ` or cause_tenant is null and tenant = ` + parameter + `)`
}

// insertedArgs returns the values of a row whose keys are in their stored form.
func insertedArgs(r *driver.OutboxRecord) []any {
	m := &r.Message
	return []any{r.Tenant, r.Destination, r.Lane, m.ID, m.Key, column.EncodeHeaders(m.Headers), m.Body, r.Consumer, r.MessageKey, r.JobKey, r.CauseTenant}
}

// addedArgs is insertedArgs for a row that has its keys in full.
func addedArgs(r *driver.OutboxRecord) []any {
	stored := *r
	stored.MessageKey, stored.JobKey = column.Key(r.MessageKey), column.Key(r.JobKey)
	return insertedArgs(&stored)
}

// outboxInsert holds the texts of an INSERT into the outbox, by their number of rows.
type outboxInsert map[int]string

var (
	// insertAdded is for new messages. insertMoved is for scheduled messages that have become due, and takes their
	// created_at as an argument.
	insertAdded = newOutboxInsert(`($, $, $, $, $, $, $, $, $, $, $, {now})`)
	insertMoved = newOutboxInsert(`($, $, $, $, $, $, $, $, $, $, $, {time $})`)
)

// newOutboxInsert builds the texts from the VALUES tuple of one row. It numbers each $ in the tuple.
func newOutboxInsert(tuple string) outboxInsert {
	texts := outboxInsert{}
	for _, rows := range chunkSizes {
		parts := strings.Split(strings.Join(slices.Repeat([]string{tuple}, rows), ", "), "$")
		for i := 1; i < len(parts); i++ {
			parts[i] = strconv.Itoa(i) + parts[i]
		}
		texts[rows] = `insert into @inbox_outbox (` + insertedColumns + ")\nvalues " + strings.Join(parts, "$")
	}
	return texts
}

// statements returns the inserts for rows, in their order. Each takes the largest chunk that stays within maxChunkBytes, or
// else one row. args returns the values of one row.
func (in outboxInsert) statements(rows []driver.OutboxRecord, args func(*driver.OutboxRecord) []any) (all []Statement) {
	tuples := make([][]any, len(rows))
	bytesBefore := make([]int, len(rows)+1)
	for i := range rows {
		tuples[i] = args(&rows[i])
		bytesBefore[i+1] = bytesBefore[i] + sizeOfBytes(tuples[i])
	}
	for first := 0; first < len(rows); {
		size := chunkSizes[slices.IndexFunc(chunkSizes, func(n int) bool {
			return n == 1 || first+n <= len(rows) && bytesBefore[first+n]-bytesBefore[first] <= maxChunkBytes
		})]
		all = append(all, statement(in[size], slices.Concat(tuples[first:first+size]...)...))
		first += size
	}
	return all
}

// sizeOfBytes adds up the lengths of the byte slices among args. The other arguments are short.
func sizeOfBytes(args []any) (size int) {
	for _, arg := range args {
		if b, ok := arg.([]byte); ok {
			size += len(b)
		}
	}
	return size
}

// AddOutbox implements driver.OutboxWriter.AddOutbox. run uses the caller's transaction.
func AddOutbox(ctx context.Context, d *Dialect, run Runner, rows []driver.OutboxRecord) error {
	return asSession(ctx, d, run, "inbox_outbox", OutboxInserts(rows)...)
}

// OutboxInserts returns the statements of AddOutbox, for a store that itself runs them under the session's role.
func OutboxInserts(rows []driver.OutboxRecord) []Statement {
	return insertAdded.statements(rows, addedArgs)
}

// readSession reads the current session_authorization, role and search_path, then the session's original values of
// those three, and then the value that skipUsedIDs needs on Citus. The original values are empty outside a handler's
// transaction.
var readSession = pgsql.ReadIdentity + `, {server-start}`

// asSession runs statements in the caller's transaction. A handler may have changed the role or the search_path. So in
// a handler's transaction, asSession switches to the session's original values for the statements, as the inbox does
// for its own, and then switches back. into names the table into which the statements insert, if any. On Citus,
// asSession first advances that table's sequence if it may repeat ids; see skipUsedIDs.
//
// It reads the current settings first, in a round trip of their own, for three reasons. A function can change them
// without the store noticing. Drivers prepare a statement before they run an earlier one. And a needless set_config
// would end the batch.
func asSession(ctx context.Context, d *Dialect, run Runner, into string, statements ...Statement) error {
	var handler, session [3]string
	var start string
	err := run(ctx, statement(readSession).named(ReadIdentity).Scan(&handler[0], &handler[1], &handler[2], &session[0], &session[1], &session[2], &start))
	if err == nil && session[0] != "" && handler != session {
		err = run(ctx, statement(pgsql.SetIdentity, session[0], session[1], session[2]))
		statements = append(statements, statement(pgsql.SetIdentity, handler[0], handler[1], handler[2]))
	}
	if err == nil && into != "" {
		err = d.skipUsedIDs(ctx, run, into, start)
	}
	if err != nil {
		return err
	}
	return run(ctx, statements...)
}

// The statistics of a queue table are usually wrong, and a plan made for an empty table may meet a
// million rows. So the relay's statements leave the planner little choice.
const (
	// laneIsHeld is true if a rejected row blocks the lane of row o. It is a scalar subquery, which the planner cannot
	// turn into a join as it can EXISTS. On Citus a rejected row blocks only the rows of its own tenant, since other
	// tenants' rows are in other shards.
	laneIsHeld = `((select 1 from @inbox_outbox as h {indexed-by inbox_outbox_held}
  where h.destination = o.destination and {held-lane} = o.lane and h.retry_at is not null {route h.tenant = o.tenant} limit 1) is not null)`

	// noLaneIsHeld is true if destination $1 has no rejected row, as is usual. It is evaluated once, and then saves the
	// look-up of laneIsHeld for each row.
	noLaneIsHeld = `(select {held-lane} from @inbox_outbox as h {indexed-by inbox_outbox_held}
  where h.destination = $1 and {held-lane} >= 0 and h.retry_at is not null order by {held-lane} limit 1) is null`

	// queuedRows selects the rows without a retry_at, and dueRefusals the rejected rows whose retry is due. Both need
	// the destination appended.
	queuedRows  = `from @inbox_outbox as o {indexed-by inbox_outbox_queue} where o.retry_at is null and o.destination = `
	dueRefusals = `from @inbox_outbox as o {indexed-by inbox_outbox_due}
  where o.retry_at is not null and o.attempts > 0 and o.retry_at <= {start} and o.destination = `

	// isReleased is true for about the first $2 rejected rows of destination $1 whose retry is due. ScanOutbox clears
	// their retry_at.
	isReleased = `destination = $1 and retry_at is not null and attempts > 0
  and retry_at <= (select coalesce((select o.retry_at ` + dueRefusals + `$1 order by o.retry_at limit 1 offset $2), {start}))`

	outboxSize = `coalesce(length(o.body), 0) + coalesce(length(o.headers), 0) + coalesce(length(o.broker_key), 0)`

	// isRunning is true for a job that a process has marked as in progress.
	isRunning = `(o.run_until is not null and o.run_until > {start})`

	// entryColumns are the columns of entryDest.
	entryColumns = `o.id, o.lane, ` + outboxSize + ` as size, ` + isRunning + ` as running`

	outboxColumns = `o.id, o.lane, o.tenant, o.consumer, o.message_key, o.destination, o.message_id, o.broker_key, o.created_at,
  o.attempts, o.error, o.retry_at, o.job_key`
)

// leasedIDs selects the rows of destination $1 whose ids are in the list $3, whose buckets are leased with token $2,
// and that were not rejected meanwhile. $4 and $5 are the lowest and the highest id. They limit the scan if the plan
// uses the list only as a filter.
var leasedIDs = listedIDs + ` and ` + inLeasedBucket

// ownedIDs is like leasedIDs, and also selects the jobs that were marked as running with token $2.
var ownedIDs = listedIDs + ` and (o.run_token = $2 or ` + inLeasedBucket + `)`

const listedIDs = `o.destination = $1 and o.retry_at is null and o.id {in-ids $3} and o.id between $4 and $5`

var inLeasedBucket = `o.lane % ` + strconv.Itoa(driver.OutboxBuckets) +
	` {in select l.bucket from @inbox_outbox_leases as l where l.destination = $1 and l.token = $2}`

// leasedArgs returns the arguments of leasedIDs, followed by more. ids must not be empty.
func leasedArgs(lease driver.OutboxLease, ids []int64, more ...any) []any {
	return append([]any{lease.Destination, lease.Token, IDList(ids), slices.Min(ids), slices.Max(ids)}, more...)
}

const (
	// wideGap is a distance between two ids that is cheaper to skip with a further statement than to read through.
	wideGap = 1000
	// maxIDRanges limits those statements.
	maxIDRanges = 4
)

// idRanges sorts ids, and splits them at their widest gaps. A plan may read all rows between the lowest and the highest
// id of leasedIDs, and one batch can have rows from both ends of a long backlog.
func idRanges(ids []int64) (ranges [][]int64) {
	if len(ids) == 0 {
		return nil
	}
	ids = slices.Sorted(slices.Values(ids))
	gapBefore := func(i int) int64 { return ids[i] - ids[i-1] }
	var cuts []int
	for i := 1; i < len(ids); i++ {
		if gapBefore(i) >= wideGap {
			cuts = append(cuts, i)
		}
	}
	slices.SortFunc(cuts, func(a, b int) int { return cmp.Compare(gapBefore(b), gapBefore(a)) })
	cuts = cuts[:min(len(cuts), maxIDRanges-1)]
	slices.Sort(cuts)
	start := 0
	for _, end := range append(cuts, len(ids)) {
		ranges = append(ranges, ids[start:end])
		start = end
	}
	return ranges
}

// forIDs returns the statements that run sql for ids, with the arguments of leasedArgs.
func forIDs(sql string, lease driver.OutboxLease, ids []int64, more ...any) (all []Statement) {
	for _, part := range idRanges(ids) {
		all = append(all, statement(sql, leasedArgs(lease, part, more...)...))
	}
	return all
}

func entryDest(e *driver.OutboxEntry) []any { return []any{&e.ID, &e.Lane, &e.Size, &e.Running} }

func outboxDest(r *driver.OutboxRecord) []any {
	return []any{
		&r.ID, &r.Lane, &r.Tenant, &r.Consumer, &r.MessageKey, &r.Destination, &r.Message.ID, (*bytesColumn)(&r.Message.Key),
		(*column.Time)(&r.Message.Time), &r.Attempts, &r.Error, (*column.Time)(&r.RetryAt), &r.JobKey,
	}
}

// PollOutbox implements [driver.OutboxQueue]. It does not check whether a rejected row blocks a row's lane.
func (s *Store) PollOutbox(ctx context.Context, destinations []string, pacer *retry.PollPacer) ([]string, error) {
	return call(ctx, s, "poll the outbox", func(ctx context.Context) ([]string, error) {
		return s.destinationsWhere(ctx, pacer, destinations, hasWork)
	})
}

// destinationsWhere returns the destinations that meet a condition. The function condition gets an SQL expression for a
// destination's name, and returns the SQL to test. pacer gets the cost of the search.
func (s *Store) destinationsWhere(ctx context.Context, pacer *retry.PollPacer, destinations []string, condition func(destination string) string) ([]string, error) {
	search := s.newSearch(pacer)
	all, err := search.namesWhere(ctx, destinations, condition)
	search.record(len(destinations), err)
	return all, err
}

// hasWork returns the SQL condition that a destination has a queued row, or a rejected row whose retry is due.
func hasWork(destination string) string {
	return `(select o.id ` + queuedRows + destination + ` order by o.id limit 1) is not null
  or (select o.id ` + dueRefusals + destination + ` order by o.retry_at limit 1) is not null`
}

// ScanOutbox implements [driver.OutboxQueue]. It first unblocks the lanes whose rejected row is due for a retry, by
// clearing retry_at. Then it returns the oldest rows of the lanes that are not blocked. Both happen in one transaction,
// except on SQLite (Embedded).
func (s *Store) ScanOutbox(ctx context.Context, destination string, limit int, pacer *retry.PollPacer) ([]driver.OutboxEntry, error) {
	return call(ctx, s, "scan the outbox", func(ctx context.Context) (entries []driver.OutboxEntry, err error) {
		release := Change{Table: "inbox_outbox", As: "r", Hint: `{indexed-by inbox_outbox_due}`, Set: `retry_at = null`,
			Where: `{found-by from @inbox_outbox as f where ` + isReleased + ` order by retry_at} {filter ` + isReleased + `}`}.With(destination, limit)
		isReady := `not ` + laneIsHeld
		if !s.Sharded() {
			isReady = `(` + noLaneIsHeld + ` or ` + isReady + `)`
		}
		scan := collect(statement(`select `+entryColumns+` `+queuedRows+`$1 and `+isReady+` order by o.id limit $2`, destination, limit), &entries, entryDest)
		if !s.db.Dialect().Embedded {
			search := s.newSearch(pacer)
			err = search.write(ctx, statement(`{read-by-index}`), release, scan)
			search.record(len(entries), err)
			return entries, err
		}
		// The scan reads past all rows of blocked lanes, which can take long. So it must not hold SQLite's write lock.
		due, err := Exists(ctx, s.db.Read, dueRefusals+`$1`, destination)
		if due {
			err = s.write(ctx, release)
		}
		if err == nil {
			err = s.db.Read(ctx, scan)
		}
		return entries, err
	})
}

// SweepOutbox implements [driver.OutboxQueue].
func (s *Store) SweepOutbox(ctx context.Context, destination string, afterID int64, limit int) ([]driver.OutboxEntry, error) {
	return call(ctx, s, "sweep the outbox", func(ctx context.Context) ([]driver.OutboxEntry, error) {
		return Query(ctx, s.readByIndex, statement(`select o.id, o.lane `+queuedRows+`$1 and o.id > $2 order by o.id {limit-across $3}`, destination, afterID, limit),
			func(e *driver.OutboxEntry) []any { return []any{&e.ID, &e.Lane} })
	})
}

// These select the first $3 rows of each of the lanes $2.
const (
	// jobLanesByIndex repeats the condition of the index inbox_outbox_jobs, which only PostgreSQL has.
	jobLanesByIndex = `select e.* from {list $2 id bigint} as t cross join lateral (select ` + entryColumns + ` from @inbox_outbox as o
  where o.destination = $1 and o.destination like 'job:%' and o.lane = t.id order by o.id {limit $3}) as e`

	// jobLanesByRank reads all rows of the destination.
	jobLanesByRank = `select e.id, e.lane, e.size, e.running from (select ` + entryColumns + `, row_number() over (partition by o.lane order by o.id) as place
  ` + queuedRows + `$1 and o.lane {in-ids $2}) as e where e.place <= $3`
)

// ScanJobLanes implements [driver.OutboxQueue].
func (s *Store) ScanJobLanes(ctx context.Context, destination string, lanes []int64, perLane int) ([]driver.OutboxEntry, error) {
	if len(lanes) == 0 {
		return nil, nil
	}
	return call(ctx, s, "scan lanes of jobs", func(ctx context.Context) ([]driver.OutboxEntry, error) {
		sql := jobLanesByRank
		if s.db.Dialect().isPostgres() && !s.Sharded() {
			sql = jobLanesByIndex
		}
		entries, err := Query(ctx, s.readByIndex, statement(sql, destination, IDList(lanes), perLane), entryDest)
		slices.SortFunc(entries, func(a, b driver.OutboxEntry) int { return cmp.Compare(a.ID, b.ID) })
		return entries, err
	})
}

// leaseBuckets leases the free or expired buckets among $3, and returns them. It locks them in ascending order. It also
// returns the buckets that already have its token, so it can be repeated.
const leaseBuckets = `insert into @inbox_outbox_leases as l (destination, bucket, token, lease_until)
select $1, b.id, $2, {now} + {interval $4} from {list $3 id integer} as b where true order by b.id
on conflict (destination, bucket) do update set token = excluded.token, lease_until = excluded.lease_until
where l.lease_until <= {start} or l.token = excluded.token
returning bucket`

// LeaseOutbox implements [driver.OutboxQueue]. Its commit is durable, which also flushes the commits
// of the rows that it returns. So the relay publishes no row that a crash of the server could undo.
func (s *Store) LeaseOutbox(ctx context.Context, lease driver.OutboxLease, rows []driver.OutboxEntry) (driver.OutboxBatch, error) {
	if len(rows) == 0 {
		return driver.OutboxBatch{}, nil
	}
	var ids, buckets []int64
	for _, row := range rows {
		ids = append(ids, row.ID)
		if !slices.Contains(buckets, int64(row.Bucket())) {
			buckets = append(buckets, int64(row.Bucket()))
		}
	}
	return call(ctx, s, "lease outbox rows", func(ctx context.Context) (b driver.OutboxBatch, err error) {
		statements := []Statement{
			statement(`{read-by-index}`),
			collect(statement(leaseBuckets, lease.Destination, lease.Token, IDList(buckets), lease.For.Microseconds()).named(LeaseBuckets),
				&b.Buckets, func(bucket *int) []any { return []any{bucket} }),
		}
		reads := forIDs(`select `+outboxColumns+`, o.headers, o.body, `+isRunning+` from @inbox_outbox as o {outbox-by-id}
where `+leasedIDs+` and not `+laneIsHeld, lease, ids)
		parts := make([][]driver.OutboxRecord, len(reads))
		for i, read := range reads {
			statements = append(statements, collect(read, &parts[i], func(r *driver.OutboxRecord) []any {
				return append(outboxDest(r), (*headersColumn)(&r.Message.Headers), (*bytesColumn)(&r.Message.Body), &r.Running)
			}))
		}
		err = s.write(ctx, statements...)
		b.Rows = slices.Concat(parts...)
		slices.SortFunc(b.Rows, func(a, b driver.OutboxRecord) int { return cmp.Compare(a.ID, b.ID) })
		return b, err
	})
}

// settleBuckets renews the leases of the buckets whose bits are set in $3, and releases the others. It is one
// statement, so that it locks the buckets in the same order as leaseBuckets.
const settleBuckets = `update @inbox_outbox_leases
set token = case when ((cast($3 as bigint) >> bucket) & 1) = 1 then token else 0 end,
  lease_until = case when ((cast($3 as bigint) >> bucket) & 1) = 1 then {now} + {interval $4} else {-infinity} end
where destination = $1 and token = $2`

// SettleOutbox implements [driver.OutboxQueue]. It deletes the published rows, sets the retry time of the rejected
// ones, and releases or renews the buckets.
//
// It changes rows only under the lease's token, which also protects against reused ids. If a failover or a restore has
// lost the batch's rows, new rows may have their ids, but the lease is then lost too.
func (s *Store) SettleOutbox(ctx context.Context, lease driver.OutboxLease, r driver.OutboxResult) error {
	statements := []Statement{statement(`{read-by-index}`)}
	statements = append(statements, forIDs(`delete from @inbox_outbox as o {outbox-by-id} where `+leasedIDs, lease, r.Published)...)
	for _, row := range append([]driver.OutboxRefusal{{ID: r.Refused, Error: r.Error, RetryIn: r.RetryIn}}, r.AlsoRefused...) {
		if row.ID == 0 {
			continue
		}
		statements = append(statements, statement(`update @inbox_outbox as o {outbox-by-id}
set attempts = o.attempts + 1, error = $6, retry_at = {now} + {interval $7} where `+leasedIDs,
			leasedArgs(lease, []int64{row.ID}, column.Text(row.Error, maxError), row.RetryIn.Microseconds())...))
	}
	statements = append(statements, settleMarks(lease, &r)...)
	statements = append(statements, statement(settleBuckets, lease.Destination, lease.Token, r.Keep, lease.For.Microseconds()))
	return s.db.Call(ctx, "settle outbox rows", func(ctx context.Context) error { return s.write(ctx, statements...) })
}

// settleMarks returns the statements for the jobs that are or were marked as running.
func settleMarks(lease driver.OutboxLease, r *driver.OutboxResult) []Statement {
	const update = `update @inbox_outbox as o {outbox-by-id} set `
	return slices.Concat(
		forIDs(`delete from @inbox_outbox as o {outbox-by-id} where `+ownedIDs, lease, r.Finished),
		forIDs(update+`run_token = null, run_until = null where `+ownedIDs, lease, r.Returned),
		forIDs(update+`run_token = $2, run_until = {now} + {interval $6} where `+ownedIDs, lease, r.Running, lease.For.Microseconds()))
}

// oldestOfLanes returns the time of the oldest row of destination $1 in a lane without a running job, or else the
// current time.
const oldestOfLanes = `select coalesce(min(l.added), {start}) from (select min(o.created_at) as added, max(o.run_until) as run_until
  from @inbox_outbox as o where o.destination = $1 group by o.lane) as l where l.run_until is null or l.run_until <= {start}`

// CountOutbox implements [driver.OutboxQueue]. A destination that has a running job needs a second query.
func (s *Store) CountOutbox(ctx context.Context) ([]driver.OutboxBacklog, error) {
	return call(ctx, s, "count the outbox", func(ctx context.Context) ([]driver.OutboxBacklog, error) {
		all, err := Query(ctx, s.db.Read, statement(`select destination, count(*), count(*) filter (where attempts > 0), min(created_at),
  case when max(run_until) > {start} then min(created_at) end
from @inbox_outbox group by destination order by destination`), func(b *driver.OutboxBacklog) []any {
			return []any{&b.Destination, &b.Messages, &b.Refused, (*column.Time)(&b.Oldest), (*column.Time)(&b.FirstAdded)}
		})
		for i := 0; i < len(all) && err == nil; i++ {
			if b := &all[i]; !b.FirstAdded.IsZero() {
				err = s.db.Read(ctx, statement(oldestOfLanes, b.Destination).Scan((*column.Time)(&b.Oldest)))
			}
		}
		return all, err
	})
}
