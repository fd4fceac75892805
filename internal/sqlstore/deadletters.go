package sqlstore

import (
	"bytes"
	"context"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// This file retries, discards and purges parked rows, which are the messages stored in inbox_parked. A dead letter is a
// parked row that gets no further attempt until an operator retries it. A lane is a group of messages that must run in
// order. A dead letter is overtaken once a later message of its lane has run.
//
// Two conditions on a parked row p come from other files. Both are false while a process has leased the row to run its
// message. They differ for a held row, which was retried but still waits for a running handler of its lane: NotLeased
// is false for it, and NotRunning is true. So a held row cannot be retried again, but it can be discarded.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {replan}, {force-index} and
// {read-by-index} only guide the planner. {filter X} is the condition X, for which PostgreSQL then uses no index.
// {lock p} locks the rows p, and {in-ids $1} tests for the ids in the list $1.

const (
	// startOver has the assignments that turn a parked row into a retry that has used no attempts. Clearing copy_at
	// cancels the copy of the dead letter that was still to be published to a broker; see copies.go.
	startOver = `state = 'retry', attempts = 0, dead_at = null, copy_at = null, retried_in_any_order = false, updated_at = {now}`
	// retryNow makes a parked row due and resets its attempts.
	retryNow = startOver + `, next_attempt_at = {now}, lease_until = null`
)

// RetryParked implements [driver.ParkedAdmin].
func (s *Store) RetryParked(ctx context.Context, ids []int64) (int, error) {
	if len(ids) == 0 {
		return 0, nil
	}
	return call(ctx, s, "retry parked messages", func(ctx context.Context) (int, error) {
		return s.count(ctx, retryRows(ids))
	})
}

// RetryRows returns the statements that retry parked rows, as RetryParked does. The rows listed in holds are also held,
// so that they wait for the running handlers of their lanes; see holds.go. A row that is already held stays held.
func RetryRows(ids []int64, holds driver.Holds) (writes []Statement) {
	for d, held := range holds {
		writes = append(writes, HoldRows(held, d))
	}
	return append(writes, retryRows(ids))
}

// retryRows returns the statement that makes the dead letters and scheduled retries among ids due now. It skips leased
// and held rows.
func retryRows(ids []int64) Statement {
	return ChangeParked(`p.state in ('dead', 'retry') and `+NotLeased, retryNow).With(IDList(ids))
}

// RetriedInAnyOrder returns a statement to run after those of RetryRows. It lets the rows run even if a handler that is
// running now overtakes them. Otherwise that handler's commit would make them dead letters again.
func RetriedInAnyOrder(ids []int64) Statement {
	return ChangeParked(`true`, `retried_in_any_order = true`).With(IDList(ids))
}

// ParkedLock holds further conditions on the rows that LockParked locks.
type ParkedLock struct {
	// ForRetry leaves out the rows that wait behind another row of their lane. InOrder leaves out the overtaken dead
	// letters.
	ForRetry, InOrder bool
	// UnchangedSince, unless it is zero, leaves out the rows that have changed since that time.
	UnchangedSince time.Time
}

// LockParked locks the rows among ids that a retry or a discard would change, and returns their ids.
func LockParked(ctx context.Context, run Runner, ids []int64, lock ParkedLock) ([]int64, error) {
	where := newCondition()
	where.and("p.id {in-ids " + where.arg(IDList(ids)) + "}")
	where.between(ChangedAt, time.Time{}, lock.UnchangedSince)
	if lock.ForRetry {
		where.and(`p.state <> 'waiting'`)
	}
	if lock.InOrder {
		where.and(`not (p.state = 'dead' and p.overtaken)`)
	}
	return Query(ctx, run, statement(`select p.id from @inbox_parked as p {force-index primary} where `+where.sql+` and `+IsDiscardable+`
order by p.id {lock p}`, where.args...), func(id *int64) []any { return []any{id} })
}

// LockDeadLetter locks a dead letter that the caller has read earlier. The time of its death (diedAt) shows whether it
// was retried and has died again. found is false if the row has been deleted, retried, discarded, leased or overtaken
// since.
func LockDeadLetter(ctx context.Context, run Runner, row *driver.ParkedRecord) (found bool, err error) {
	err = run(ctx, statement(`select p.id from @inbox_parked as p where p.id = $1 and p.state = 'dead' and `+diedAt+` = {time $2} and p.overtaken = $3
  and `+NotLeased+` {lock p}`, row.ID, Micros(row.Died), row.Overtaken).ScanIfAny(&found, new(int64)))
	return found, err
}

// LockRetry locks a row that waits for its next attempt, and that the caller has read earlier. found is false unless
// the row still has the same key, message and reason. isLeased reports whether a process has leased the row. It is true
// even if that lease has expired, because the holder may still be running the message.
func LockRetry(ctx context.Context, run Runner, row *driver.ParkedRecord) (found, isLeased bool, err error) {
	var current driver.ParkedRecord
	err = run(ctx, statement(`select `+messageColumns+` from @inbox_parked as p where p.id = $1 and p.state = 'retry' {lock p}`,
		row.ID).ScanIfAny(&found, messageDest(&current)...))
	if !found || err != nil {
		return false, false, err
	}
	hasSameMessage := bytes.Equal(current.Message.Body, row.Message.Body) &&
		bytes.Equal(column.EncodeHeaders(current.Message.Headers), column.EncodeHeaders(row.Message.Headers))
	return hasSameMessage && current.Key == row.Key && current.Reason == row.Reason, !current.LeasedUntil.IsZero(), nil
}

// RedriveParked implements [driver.Redriver]. It retries a dead letter whose copy has come back from a broker, and
// replaces its headers. If hold is positive, the row is held for that long. It changes nothing if the row is overtaken,
// or is no longer the dead letter that the caller has read.
func (s *Store) RedriveParked(ctx context.Context, row *driver.ParkedRecord, headers broker.Headers, hold time.Duration) error {
	return s.db.Call(ctx, "redrive dead letter", func(ctx context.Context) error {
		set := retryNow
		args := []any{row.ID, Micros(row.Died), column.EncodeHeaders(headers)}
		if hold > 0 {
			set = retryHeld(`$4`)
			args = append(args, hold.Microseconds())
		}
		return s.write(ctx, statement(`update @inbox_parked as p set `+set+`, headers = $3
where p.id = $1 and p.state = 'dead' and not p.overtaken and `+diedAt+` = {time $2}`, args...))
	})
}

const (
	// IsDiscardable is true if an operator can discard parked row p.
	IsDiscardable = `p.state <> 'discarded' and ` + NotRunning

	// withDiscardable is a WITH clause whose table l locks the discardable rows among the ids $1.
	withDiscardable = `with l as materialized (select p.id, p.consumer, p.lane from @inbox_parked as p
  where p.id {in-ids $1} and ` + IsDiscardable + ` order by p.id {lock p})
`

	// wakeSuccessors runs before the rows $1 are discarded, so that their lanes continue. In each of these lanes it
	// finds the first remaining row that will still run (IsPending), and makes that row due if it is waiting.
	wakeSuccessors = withDiscardable + `update @inbox_parked set next_attempt_at = {now}
where state = 'waiting' and id {in select (select p.id from @inbox_parked as p
    where p.consumer = t.consumer and p.lane {is-lane t.lane} and p.lane <> {empty} and ` + IsPending + ` and p.id not in (select l.id from l)
    order by p.lane, p.id limit 1)
  from (select distinct l.consumer, l.lane from l where l.lane <> {empty}) as t}`

	// dropMessage has the assignments that every discarded row gets. They erase the message, take the row out of its
	// lane, and cancel its next attempt, its pending copy and its lease.
	dropMessage = `body = null, headers = null, broker_key = null, cause_consumer = null, cause_key = null,
  lane = {empty}, next_attempt_at = null, copy_at = null, lease_until = null, dead_at = {now}, updated_at = {now}`
)

// DiscardParked implements [driver.ParkedAdmin]. The note replaces the error's text.
func (s *Store) DiscardParked(ctx context.Context, ids []int64, note string) (int, error) {
	if len(ids) == 0 {
		return 0, nil
	}
	return call(ctx, s, "discard parked messages", func(ctx context.Context) (n int, err error) {
		err = s.write(ctx, DiscardRows(ids, note, &n)...)
		return n, err
	})
}

// DiscardRows returns the statements of DiscardParked. n receives the number of discarded rows, and may be nil.
func DiscardRows(ids []int64, note string, n *int) []Statement {
	rows := IDList(ids)
	// wakeSuccessors comes first, because it needs the rows' lanes, which the discard clears.
	return []Statement{
		statement(wakeSuccessors, rows).named(WakeSuccessors),
		ChangeParked(IsDiscardable, `state = 'discarded', error = $2, `+dropMessage).With(rows, column.Text(note, maxError)).Count(n),
	}
}

// PurgeDead implements [driver.Parker]. It deletes the rows that have been dead or discarded for longer than age.
// blocked says that the consumer's dead letters block their lanes. A dead letter that has a lane is then kept, because
// deleting it would let the later messages run. A limit below 1 deletes nothing.
func (s *Store) PurgeDead(ctx context.Context, consumer string, age time.Duration, blocked bool, limit int) (int, error) {
	if blocked {
		return s.purgeParked(ctx, consumer, `(p.state = 'discarded' or p.lane = {empty})`, age, limit)
	}
	return s.purgeParked(ctx, consumer, `true`, age, limit)
}

// PurgeDiscarded implements [driver.Parker].
func (s *Store) PurgeDiscarded(ctx context.Context, consumer string, age time.Duration, limit int) (int, error) {
	return s.purgeParked(ctx, consumer, `{filter p.state = 'discarded'}`, age, limit)
}

// purgeParked deletes up to limit rows p that have been dead or discarded for longer than age, and that meet a
// condition. It takes the oldest first, skips locked rows, and returns how many it has deleted.
func (s *Store) purgeParked(ctx context.Context, consumer, condition string, age time.Duration, limit int) (int, error) {
	if limit < 1 {
		return 0, nil
	}
	if may, err := s.mayHaveRows(ctx, consumer); !may {
		return 0, err
	}
	return call(ctx, s, ofConsumer("purge dead messages", consumer), func(ctx context.Context) (int, error) {
		old := Change{Table: "inbox_parked", As: "p", Hint: `{force-index inbox_parked_dead}`, Lock: "try-lock"}
		old.Where = `p.consumer = $1 and ` + isDeadOrDiscarded + ` and ` + diedAt + ` < {start} - {interval $2} and ` + condition
		micros := max(age, 0).Microseconds()
		// Usually there is nothing to delete. A read shows that without a write transaction, which on SQLite would wait
		// for the write lock.
		var found bool
		oldest := statement(`select 1 `+old.Rows()+` {replan} order by `+diedAt+` limit 1`, consumer, micros)
		if err := s.db.Read(ctx, oldest.ScanIfAny(&found, new(int))); err != nil || !found {
			return 0, err
		}
		old.Order = `order by ` + diedAt + `, p.id limit $3`
		var deleted int
		err := s.write(ctx, statement(`{read-by-index}`), old.With(consumer, micros, Int32(limit)).Count(&deleted))
		return deleted, err
	})
}
