package sqlstore

import (
	"context"
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// This file writes and lists the rows of inbox_parked. A parked row is a stored message that waits for a retry, waits
// behind an earlier message of its lane (its ordering group), or is a dead letter. A process leases a row while it runs
// the message. A row can also be held, so that it waits for a running handler of its lane; see holds.go.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {replan} and {force-index} only guide
// the planner. {filter X} is the condition X, for which PostgreSQL then uses no index. {start} is the time at which the
// statement started.

// Conditions on row p of inbox_parked. The planner uses an index only if a statement repeats the
// index's expressions, so these match the migrations.
const (
	// IsPending is true if the row will get another attempt.
	IsPending = `p.state in ('retry', 'waiting')`

	// isDeadOrDiscarded is true if the row gets no further attempt. dueAt is when a pending row is due, and diedAt is
	// when a row became dead or discarded.
	isDeadOrDiscarded = `p.state in ('dead', 'discarded')`
	dueAt             = `{due-at}`
	diedAt            = `{died-at}`

	// IsDiscardedByOperator is true if an operator has discarded the row, which the operator's note in the column error
	// shows. The discarded rows that a replay leaves have no note. A message that its sender has sent again for a
	// repair does not count, because discarding it says nothing about the original message.
	IsDiscardedByOperator = `p.state = 'discarded' and p.error <> '' and p.reason <> '` + string(driver.ReasonResent) + `'`

	// NotLeased is true if the row has no live lease. It is false while a process is running the row, and also while
	// the row is held, because a hold is stored as a lease. For held rows to count as free, use NotRunning.
	NotLeased = `(p.lease_until is null or p.lease_until <= {start})`
)

// The columns of a driver.ParkedRecord. They have no alias, because SQLite's RETURNING allows none. A held row
// (HasHold), whose next_attempt_at is the fixed time holdMark, is reported as unleased, and as due when its hold ends.
// messageColumns adds the message itself.
const (
	parkedColumns = `id, tenant, consumer, message_key, fingerprint, lane, state, reason, error, failure, attempts, duplicates,
  message_id, source, position, message_time, event_time, worker,
  case when state <> 'retry' then null when next_attempt_at = ` + holdMark + ` then coalesce(lease_until, updated_at) else coalesce(next_attempt_at, parked_at) end,
  case when not ` + HasHold + ` then lease_until end,
  case when state in ('dead', 'discarded') then coalesce(dead_at, parked_at) end, copy_at, copied_at, parked_at, updated_at, overtaken`

	messageColumns = parkedColumns + `, broker_key, headers, body`
)

// laneColumn scans a lane, which is stored as bytes.
type laneColumn string

func (l *laneColumn) Scan(v any) error {
	var b bytesColumn
	err := b.Scan(v)
	*l = laneColumn(b)
	return err
}

// parkedDest returns the arguments of Scan for parkedColumns. It gives r a new Message.
func parkedDest(r *driver.ParkedRecord) []any {
	m := new(broker.Message)
	r.Message = m
	return []any{
		&r.ID, &r.Tenant, &r.Consumer, &r.MessageKey, &r.Fingerprint, (*laneColumn)(&r.Lane), &r.State, &r.Reason, &r.Error, &r.Failure,
		&r.Attempts, &r.Duplicates, &m.ID, &m.Source, (*PositionColumn)(&m.Position), (*column.Time)(&m.Time), (*column.Time)(&r.EventTime),
		&r.Worker, (*column.Time)(&r.NextAttempt), (*column.Time)(&r.LeasedUntil), (*column.Time)(&r.Died),
		(*column.Time)(&r.CopyAt), (*column.Time)(&r.CopiedAt), (*column.Time)(&r.ParkedAt), (*column.Time)(&r.UpdatedAt), &r.Overtaken,
	}
}

// messageDest returns the arguments of Scan for messageColumns.
func messageDest(r *driver.ParkedRecord) []any {
	dest := parkedDest(r)
	return append(dest, (*bytesColumn)(&r.Message.Key), (*headersColumn)(&r.Message.Headers), (*bytesColumn)(&r.Message.Body))
}

// ReadsParked reports whether a claim has to look for its message in the parked table.
func ReadsParked(o driver.BeginOptions) bool { return !o.IgnoreParked || o.ReportDiscarded }

// StopsClaim reports whether a parked row in this state keeps its message from being claimed. Normally every row does.
// With o.IgnoreParked none does, except a discarded row if o.ReportDiscarded is set.
func StopsClaim(o driver.BeginOptions, state driver.ParkedState) bool {
	if o.IgnoreParked {
		return o.ReportDiscarded && state == driver.ParkedDiscarded
	}
	return true
}

// IsOwnRow reports whether the message of a claim comes from the parked row with this id. c.OwnRow has that id if the
// claim is for the message's second key, during a change of the key function.
func IsOwnRow(c *driver.Claim, id int64) bool { return id == c.Parked.ID || id == c.OwnRow }

// ParkedOutcome returns the outcome of a message that has a parked row in this state.
func ParkedOutcome(state driver.ParkedState) driver.Outcome {
	if state == driver.ParkedDead || state == driver.ParkedDiscarded {
		return driver.Dead
	}
	return driver.WasParked
}

const (
	// insertParked leaves an existing row unchanged. A row that waits in a lane is due at {infinity}, see due.go.
	insertParked = `insert into @inbox_parked (tenant, consumer, message_key, fingerprint, lane, message_id, source, position,
  broker_key, headers, body, message_time, event_time, state, reason, error, failure, attempts, worker,
  next_attempt_at, dead_at, copy_at, parked_at, updated_at, cause_consumer, cause_key)
values ($1, $2, $3, $4, {bytes $5}, $6, $7, $8, $9, $10, $11, {time $12}, {time $13}, $14, $15, $16, $17, $18, $19,
  case when $14 = 'waiting' and {bytes $5} <> {empty} then {infinity} else {now} + {interval $20} end,
  {now} + {interval $21}, {now} + {interval $22}, {now}, {now}, $23, $24)
on conflict (tenant, consumer, message_key, fingerprint) do nothing`

	// updateParked stores the outcome of another attempt in the leased row $1, and ends the lease. discardLeased
	// discards that row instead. Both change nothing unless the lease still has the token $2.
	updateParked = `update @inbox_parked set state = $3, reason = $4, error = $5, failure = $6, attempts = $7, worker = $8,
  next_attempt_at = {now} + {interval $9}, dead_at = {now} + {interval $10}, copy_at = {now} + {interval $11},
  headers = coalesce({bytes $12}, headers), lease_until = null, updated_at = {now}
where id = $1 and token = $2 and lease_until is not null {replan}`

	discardLeased = `update @inbox_parked set state = 'discarded', error = $3, ` + dropMessage + `
where id = $1 and token = $2 and lease_until is not null {replan}`
)

// Park returns the statement for driver.Batch.Park. With p.Lease, the message already has a row, which the statement
// updates unless the lease is lost. Without p.Lease, the statement inserts a row, and p.Message must not be nil.
func Park(p *driver.Parked) Statement {
	if p.Lease.ID != 0 && p.State == driver.ParkedDiscarded {
		return statement(discardLeased, p.Lease.ID, p.Lease.Token, column.Text(p.Error, maxError))
	}
	var untilDue, untilDead, untilCopy *int64 // microseconds from now; nil leaves the column NULL
	switch p.State {
	case driver.ParkedRetry:
		untilDue = new(max(p.After, 0).Microseconds())
	case driver.ParkedDead, driver.ParkedDiscarded:
		untilDead = new(int64)
	}
	if p.State == driver.ParkedDead && p.Copy { // A copy of the dead letter is due now, see copies.go.
		untilCopy = new(int64)
	}
	verdict := []any{
		string(p.State), string(p.Reason), column.Text(p.Error, maxError), Text(p.Failure), Int32(p.Attempts), Text(p.Worker),
		untilDue, untilDead, untilCopy,
	}
	if p.Lease.ID != 0 {
		args := append([]any{p.Lease.ID, p.Lease.Token}, verdict...)
		return statement(updateParked, append(args, column.EncodeHeaders(p.NewHeaders))...)
	}
	m := p.Message
	message := StoredKey(p.Key).Args(NotNull(p.Fingerprint), column.Lane(p.Lane), Text(m.ID), Text(m.Source), Position(m.Position),
		m.Key, column.EncodeHeaders(m.Headers), m.Body, Micros(m.Time), Micros(p.EventTime))
	cause := driver.CauseOf(m)
	return statement(insertParked, slices.Concat(message, verdict, []any{Text(cause.Consumer), Text(cause.MessageKey)})...)
}

// overtake returns the statements, if any, that mark the dead letters before the message of c as overtaken, which means
// that a later message of their lane has run. e is the result of c, and e.Overtakes is the id of the lane's last dead
// letter. A message from a parked row overtakes only the rows before its own.
func overtake(c *driver.Claim, e *driver.Entry) []Statement {
	if e.Overtakes == 0 {
		return nil
	}
	last := e.Overtakes
	if c.Parked.ID != 0 {
		last = min(last, c.Parked.ID)
	}
	mark := Change{
		Table: "inbox_parked", As: "p", Hint: `{force-index inbox_parked_lanes}`, Order: `order by p.lane, p.id`, Lock: "lock", Set: `overtaken = true`,
		Where: `p.consumer = $1 and p.lane {is-lane {bytes $2}} and {dead-in-lanes p} and {filter p.id <= $3 and not p.overtaken}`,
	}
	// An operator may have retried one of these dead letters since the claim. That row is held until this transaction
	// has ended, and cancelRetry makes it dead again. cancelRetry comes second, because mark may have waited for the
	// operator's transaction.
	cancelRetry := mark
	cancelRetry.Where = `p.consumer = $1 and p.lane {is-lane {bytes $2}} and {in-lanes p}
  and {filter p.id <= $3 and not p.overtaken and not p.retried_in_any_order and ` + HasHold + `}`
	cancelRetry.Set = `overtaken = true, state = 'dead', dead_at = {now}, updated_at = {now}, next_attempt_at = null, lease_until = null`
	args := []any{c.Consumer, column.Lane(c.Lane), last}
	return []Statement{mark.With(args...), cancelRetry.With(args...)}
}

// WithPark returns the statements, if any, to send together with that of Park. On Citus they force a two-phase commit
// if Park inserts a new row. The new parked row must be visible on the coordinator before the worker releases the
// claim, or else a duplicate that waits for the claim would run.
func (d *Dialect) WithPark(p *driver.Parked) []Statement {
	if !d.IsCitus() || p.Lease.ID != 0 {
		return nil
	}
	return []Statement{statement(useTwoPhase)}
}

// GetParked implements [driver.Inspector].
func (s *Store) GetParked(ctx context.Context, id int64) (*driver.ParkedRecord, error) {
	return call(ctx, s, fmt.Sprintf("get parked message %d", id), func(ctx context.Context) (*driver.ParkedRecord, error) {
		r := new(driver.ParkedRecord)
		return r, s.readOne(ctx, statement(`select `+messageColumns+` from @inbox_parked where id = $1 {replan}`, id), messageDest(r)...)
	})
}

// ListParked implements [driver.Inspector]. It returns a key or a lane of more than 512 bytes in its
// stored form. The filter accepts both forms.
func (s *Store) ListParked(ctx context.Context, f driver.ParkedFilter) ([]driver.ParkedRecord, error) {
	const defaultLimit = 100
	if f.Limit <= 0 {
		f.Limit = defaultLimit
	}
	return call(ctx, s, "list parked messages", func(ctx context.Context) ([]driver.ParkedRecord, error) {
		where, err := s.db.Dialect().filterParked(ctx, s.db.Read, &f)
		if err != nil {
			return nil, err
		}
		sql := `select ` + parkedColumns + ` from @inbox_parked as p where ` + where.sql +
			` and p.id > ` + where.arg(f.After) + ` order by p.id limit ` + where.arg(f.Limit)
		return Query(ctx, s.db.Read, statement(sql, where.args...), parkedDest)
	})
}

// GroupParked implements [driver.ParkedAdmin]. It reads every row that the filter selects.
func (s *Store) GroupParked(ctx context.Context, f driver.ParkedFilter) ([]driver.ParkedGroup, error) {
	return call(ctx, s, "group parked messages", func(ctx context.Context) ([]driver.ParkedGroup, error) {
		where, err := s.db.Dialect().filterParked(ctx, s.db.Read, &f)
		if err != nil {
			return nil, err
		}
		st := statement(`select g.failure, g.consumer, g.state, g.reason, newest.error, g.n, g.first_at, g.last_at
from (select p.failure, p.consumer, p.state, p.reason, count(*) as n,
    min(p.parked_at) as first_at, max(`+ChangedAt+`) as last_at, max(p.id) as last_id
  from @inbox_parked as p where `+where.sql+` group by p.failure, p.consumer, p.state, p.reason) as g
join @inbox_parked as newest on newest.id = g.last_id
order by g.n desc, g.last_at desc, g.last_id desc`, where.args...)
		return Query(ctx, s.db.Read, st, func(g *driver.ParkedGroup) []any {
			return []any{&g.Failure, &g.Consumer, &g.State, &g.Reason, &g.Error, &g.Count, (*column.Time)(&g.First), (*column.Time)(&g.Last)}
		})
	})
}

// filterParked returns the condition of f on row p.
func (d *Dialect) filterParked(ctx context.Context, run Runner, f *driver.ParkedFilter) (*condition, error) {
	c := newCondition()
	c.equal("p.consumer", f.Consumer)
	c.equal("p.tenant", f.Tenant)
	c.equal("p.state", string(f.State))
	c.equal("p.reason", string(f.Reason))
	c.equal("p.failure", f.Failure)
	c.messageKey("p.message_key", f.MessageKey)
	if f.Error != "" {
		c.and("{strpos p.error, " + c.arg(column.Text(f.Error, maxError)) + "} > 0")
	}
	if f.Lane != "" {
		c.and("p.lane = " + c.arg(column.Lane(f.Lane)))
	}
	c.between(ChangedAt, f.Since, time.Time{})
	c.between("p.parked_at", time.Time{}, f.Before)
	return c, d.narrow(ctx, run, c, driver.Key{Tenant: f.Tenant, Consumer: f.Consumer, MessageKey: f.MessageKey}, wholeKey, "inbox_parked")
}

// ChangedAt is when row p got its state or had its last attempt.
const ChangedAt = `(case when ` + isDeadOrDiscarded + ` then ` + diedAt + ` else p.updated_at end)`

// ParkedCondition returns the condition on row p of inbox_parked for the filter f, and ignores f.Limit. If ids is not
// empty, only those rows match. If unchangedSince is not zero, only the rows that have not changed since then match.
func (d *Dialect) ParkedCondition(ctx context.Context, run Runner, f *driver.ParkedFilter, ids []int64, unchangedSince time.Time) (sql string, args []any, err error) {
	c, err := d.filterParked(ctx, run, f)
	if f.After > 0 {
		c.and("p.id > " + c.arg(f.After))
	}
	if len(ids) > 0 {
		c.and("p.id {in-ids " + c.arg(IDList(ids)) + "}")
	}
	c.between(ChangedAt, time.Time{}, unchangedSince)
	return c.sql, c.args, err
}

// countParked counts up to $2 pending rows and up to $2 dead letters of consumer $1. SQLite has no index
// inbox_parked_states, because its planner would choose that index for the operators' look-ups by key. The redundant
// second condition on dead letters lets SQLite use inbox_parked_dead instead.
const countParked = `select count(case when pending.state = 'retry' then 1 end), count(case when pending.state = 'waiting' then 1 end), min(pending.parked_at),
  (select count(*) from (select 1 from @inbox_parked as p {force-index inbox_parked_states} where p.consumer = $1 and p.state = 'dead'
    and ` + isDeadOrDiscarded + ` limit $2) as dead)
from (select p.state, p.parked_at from @inbox_parked as p {force-index inbox_parked_states} where p.consumer = $1 and ` + IsPending + ` {replan} limit $2) as pending`

// CountParked implements [driver.ParkedAdmin].
func (s *Store) CountParked(ctx context.Context, consumer string, limit int) (driver.ParkedCount, error) {
	if may, err := s.mayHaveRows(ctx, consumer); !may {
		return driver.ParkedCount{}, err
	}
	return call(ctx, s, ofConsumer("count parked messages", consumer), func(ctx context.Context) (n driver.ParkedCount, err error) {
		err = s.db.Read(ctx, statement(countParked, consumer, limit).Scan(&n.Retry, &n.Waiting, (*column.Time)(&n.Oldest), &n.Dead))
		return n, err
	})
}

// maxRowsLog2 limits an INSERT of ParkUntried to 64 rows. The number of rows in each statement is a power of two, so
// that only a few texts are cached and prepared.
const maxRowsLog2 = 6

// IsUntried reports whether p is a new row for a message that has not run, is due at once and has no lane. Nothing else
// in the transaction depends on such a row, so a batch collects these rows, and writes them with its commit.
func IsUntried(p *driver.Parked) bool {
	isNew := p.Reason == driver.ReasonStored && p.Lease.ID == 0 && p.Attempts == 0 && p.Error == "" && p.Failure == ""
	isDue := p.State == driver.ParkedRetry && p.After <= 0 && p.Lane == ""
	return isNew && isDue && isPlainTime(p.Message.Time) && isPlainTime(p.EventTime)
}

// isPlainTime reports whether every driver can send t as an argument.
func isPlainTime(t time.Time) bool {
	const firstYear, lastYear = 1970, 9999
	return t.IsZero() || t.UTC().Year() >= firstYear && t.UTC().Year() <= lastYear
}

// ParkUntried returns the statements that insert rows in their order. IsUntried must be true for each row.
func (d *Dialect) ParkUntried(rows []driver.Parked) []Statement {
	if len(rows) == 0 {
		return nil
	}
	all := d.WithPark(&rows[0])
	if len(rows) == 1 {
		return append(all, Park(&rows[0]))
	}
	for len(rows) > 0 {
		log2 := min(bits.Len(uint(len(rows)))-1, maxRowsLog2)
		if d.Embedded { // SQLite has no round trips to save, and its driver binds arguments in quadratic time.
			log2 = min(log2, 2)
		}
		args := make([]any, 0, untriedArgs<<log2)
		for i := range 1 << log2 {
			args = appendUntried(args, &rows[i])
		}
		all = append(all, statement(insertUntried()[log2], args...))
		rows = rows[1<<log2:]
	}
	return all
}

// untriedArgs is the number of arguments that appendUntried adds for a row.
const untriedArgs = 13

func appendUntried(args []any, p *driver.Parked) []any {
	timeOrNull := func(t time.Time) any {
		if t.IsZero() {
			return nil
		}
		return t.UTC().Truncate(time.Microsecond)
	}
	m := p.Message
	key := StoredKey(p.Key)
	return append(args, key.Tenant, key.Consumer, key.MessageKey, NotNull(p.Fingerprint), Text(m.ID), Text(m.Source), Position(m.Position),
		m.Key, column.EncodeHeaders(m.Headers), m.Body, timeOrNull(m.Time), timeOrNull(p.EventTime), Text(p.Worker))
}

// insertUntried returns the templates for 1, 2, 4 and more rows. They avoid the expressions of insertParked, because
// PostgreSQL takes longer to plan those than to insert the rows.
var insertUntried = sync.OnceValue(func() (templates []string) {
	values := make([]string, 1<<maxRowsLog2)
	for row := range values {
		var parameters strings.Builder
		for n := range untriedArgs {
			fmt.Fprintf(&parameters, "$%d, ", row*untriedArgs+n+1)
		}
		values[row] = "(" + parameters.String() + "'retry', '" + string(driver.ReasonStored) + "', '', {now}, {now}, {now})"
	}
	for log2 := range maxRowsLog2 + 1 {
		templates = append(templates, `insert into @inbox_parked (tenant, consumer, message_key, fingerprint, message_id, source, position,
  broker_key, headers, body, message_time, event_time, worker, state, reason, error, next_attempt_at, parked_at, updated_at)
values `+strings.Join(values[:1<<log2], ",\n")+`
on conflict (tenant, consumer, message_key, fingerprint) do nothing`)
	}
	return templates
})
