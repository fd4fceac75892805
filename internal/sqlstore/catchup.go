package sqlstore

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/internal/column"
)

// This file keeps a key beyond its retention while a duplicate may still need it. A duplicate can arrive within the
// retention and then wait until the key has expired: at the broker, if the consumer is stopped, paused or behind, or in
// the parked table. The key has to last until that duplicate is handled. Two rules ensure that:
//
//   - A claim compares the expiry of the row that it has read with driver.Claim.WaitingSince. It does so in Go, so its
//     SQL is not affected.
//   - The purge skips the rows for which IsAwaited is true.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md.

// IsAwaited is true if the key of row i may still be needed: its consumer has not caught up to the key's expiry, a
// message with that key was parked before the expiry, or a repair has yet to run the key. The macros
// {parked-before-expiry} and {in-repair} are the last two of these conditions. The subquery has the form that Citus
// needs.
//
// The condition on last_seen_at leaves out retired consumers, for which that column holds {time 1000000}, that is,
// driver.RetiredAt. Dead letters with one of the three listed reasons do not count either. They have already been
// compared with the key, or with the horizon (which records up to where the purge has deleted keys), and a retry of
// them is meant to run once the key has expired.
const IsAwaited = `(` + awaitedByConsumer + `
  or ` + awaitedByParked + `
  or {in-repair})`

// IsNotAwaited is the negation of IsAwaited, in the form that PostgreSQL plans as anti-joins. Use it to count many rows:
// with NOT before IsAwaited, the server runs three subqueries for each row, and compiles the plan first.
const IsNotAwaited = `not ` + awaitedByConsumer + `
  and not ` + awaitedByParked + `
  and not ({in-repair})`

// Two of the conditions of IsAwaited.
const (
	awaitedByConsumer = `exists (select 1 from {unsharded @inbox_consumers} as c
    where c.consumer = i.consumer and c.caught_up_at < i.expires_at and c.last_seen_at > {time 1000000})`
	awaitedByParked = `{parked-before-expiry w.state <> 'discarded' and w.reason not in ('conflict', 'outside window', 'key expired')}`
)

// AddReading implements [driver.Purger]. The column read_us holds the total time for which the consumer has read its
// source, and AddReading adds the period [from, to] to it. Its three statements do this:
//
//   - Start a new count at the time to, if there is no count or the consumer has caught up to its start
//     (reading_since).
//   - Add the part of the period that lies after read_until, so that no time counts twice.
//   - Read the start of the count, but only if the total is at least enough. Otherwise the result is zero.
func (s *Store) AddReading(ctx context.Context, consumer string, from, to time.Time, enough time.Duration) (time.Time, error) {
	return call(ctx, s, ofConsumer("record the reading time", consumer), func(ctx context.Context) (since time.Time, err error) {
		err = s.write(ctx,
			statement(`update @inbox_consumers set reading_since = {time $2}, read_until = {time $2}, read_us = 0
where consumer = $1 and (reading_since is null or caught_up_at >= reading_since)`, consumer, Micros(to)),
			// MySQL assigns from left to right, so read_us comes first.
			statement(`update @inbox_consumers set read_us = read_us + {micros {time $3}} - {micros {greatest read_until, {time $2}}}, read_until = {time $3}
where consumer = $1 and read_until < {time $3} and {time $2} < {time $3}`, consumer, Micros(from), Micros(to)),
			statement(`select reading_since from @inbox_consumers where consumer = $1 and read_us >= $2`, consumer, enough.Microseconds()).
				ScanIfAny(new(bool), (*column.Time)(&since)))
		return since, err
	})
}

// CatchUp implements [driver.Purger]. It raises the consumer's caught_up_at to the time to, and returns the stored
// value. If to is zero, it only reads that value. If to is zero and there is no value yet, it stores the time of the
// consumer's first start.
func (s *Store) CatchUp(ctx context.Context, consumer string, to time.Time) (time.Time, error) {
	if to.IsZero() {
		return s.readProgress(ctx, consumer)
	}
	all, err := s.shared.catchUp.Do(ctx, progress{consumer, to}, s.raiseProgress)
	for _, stored := range all {
		if stored.consumer == consumer {
			return stored.at, nil
		}
	}
	return time.Time{}, err
}

// progress is the time to which a consumer has caught up.
type progress struct {
	consumer string
	at       time.Time
}

// raiseProgress raises caught_up_at of each consumer, and returns the stored values. Among several consumers it skips a
// locked row until the next tick, so that none of them waits for another.
func (s *Store) raiseProgress(ctx context.Context, all []progress) ([]progress, error) {
	consumers := List(all, func(p progress) []any { return []any{p.consumer} })
	raise := statement(`update @inbox_consumers set caught_up_at = {greatest coalesce(caught_up_at, first_seen_at), {time $2}}
where consumer = $1`, all[0].consumer, Micros(all[0].at))
	if len(all) > 1 {
		raise = Change{
			Table: "inbox_consumers", As: "c", Where: `c.consumer {in-texts $1}`, Lock: "try-lock",
			Set: `caught_up_at = {greatest coalesce(caught_up_at, first_seen_at),
  (select {time max(t.v)} from {list $2 k text, v bigint} as t where t.k = c.consumer)}`,
		}.With(consumers, List(all, func(p progress) []any { return []any{p.consumer, p.at.UnixMicro()} }))
	}
	return call(ctx, s, "record the progress", func(ctx context.Context) (stored []progress, err error) {
		err = s.write(ctx, raise, collect(statement(`select consumer, caught_up_at from @inbox_consumers where consumer {in-texts $1}`, consumers),
			&stored, func(p *progress) []any { return []any{&p.consumer, (*column.Time)(&p.at)} }))
		return stored, err
	})
}

// readProgress returns the consumer's caught_up_at. If there is none yet, it stores the time of the first start.
func (s *Store) readProgress(ctx context.Context, consumer string) (time.Time, error) {
	return call(ctx, s, ofConsumer("record the progress", consumer), func(ctx context.Context) (at time.Time, err error) {
		read := statement(`select caught_up_at from @inbox_consumers where consumer = $1`, consumer).ScanIfAny(new(bool), (*column.Time)(&at))
		if err := s.db.Read(ctx, read); err != nil || !at.IsZero() {
			return at, err
		}
		err = s.write(ctx, statement(`update @inbox_consumers set caught_up_at = first_seen_at where consumer = $1 and caught_up_at is null`, consumer), read)
		return at, err
	})
}
