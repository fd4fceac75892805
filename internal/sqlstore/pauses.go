package sqlstore

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// This file stores the pauses of consumers and outbox destinations. An operator's pause has an empty worker. A row with
// a worker is a process's report that it has paused by itself.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md.

const (
	pauseColumns = `worker, consumer, destination, reason, note, paused_at, until`
	// pauseLasts is true of a pause that has not ended.
	pauseLasts = `(until is null or until > {now})`
	// isPause selects the pause of worker $1, consumer $2 and destination $3, unless it has ended.
	isPause = `worker = $1 and consumer = $2 and destination = $3 and ` + pauseLasts
)

func pauseDest(p *driver.Pause) []any {
	return []any{&p.Worker, &p.Consumer, &p.Destination, (*string)(&p.Reason), &p.Note, (*column.Time)(&p.Since), (*column.Time)(&p.Until)}
}

// withoutExpiry clears Until if a process has reported p. The stored time then says only when the report expires, and
// not when the pause ends.
func withoutExpiry(p driver.Pause) driver.Pause {
	if p.Worker != "" {
		p.Until = time.Time{}
	}
	return p
}

// Pauses implements [driver.Pauser]. It returns the operators' pauses that have not ended. With ofWorkers it also
// returns those that processes have reported.
func (s *Store) Pauses(ctx context.Context, ofWorkers bool) ([]driver.Pause, error) {
	all, err := s.shared.pauses.Do(ctx, ofWorkers, func(ctx context.Context, ofWorkers []bool) ([]driver.Pause, error) {
		return call(ctx, s, "read pauses", func(ctx context.Context) ([]driver.Pause, error) {
			return Pauser(s.db.Read).Pauses(ctx, slices.Contains(ofWorkers, driver.AllPauses))
		})
	})
	return slices.DeleteFunc(slices.Clone(all), func(p driver.Pause) bool { return p.Worker != "" && !ofWorkers }), err
}

// SavePause implements [driver.Pauser].
func (s *Store) SavePause(ctx context.Context, p driver.Pause, length time.Duration) (driver.Pause, error) {
	return call(ctx, s, "save a pause", func(ctx context.Context) (driver.Pause, error) { return Pauser(s.write).SavePause(ctx, p, length) })
}

// EndPause implements [driver.Pauser]. It reports whether there was such a pause that had not ended.
func (s *Store) EndPause(ctx context.Context, p driver.Pause) (bool, error) {
	return call(ctx, s, "end a pause", func(ctx context.Context) (bool, error) { return Pauser(s.write).EndPause(ctx, p) })
}

// Pauser implements driver.Pauser with a Runner, which may belong to an open transaction.
type Pauser Runner

// Pauses implements [driver.Pauser].
func (run Pauser) Pauses(ctx context.Context, ofWorkers bool) ([]driver.Pause, error) {
	where := pauseLasts
	if !ofWorkers {
		where += ` and worker = ''`
	}
	all, err := Query(ctx, Runner(run), statement(`select `+pauseColumns+` from @inbox_pauses where `+where+` order by consumer, destination, worker`), pauseDest)
	for i := range all {
		all[i] = withoutExpiry(all[i])
	}
	return all, err
}

// SavePause implements [driver.Pauser]. The pause ends after length, or never if length is zero. SavePause also deletes
// all pauses that have ended.
func (run Pauser) SavePause(ctx context.Context, p driver.Pause, length time.Duration) (saved driver.Pause, err error) {
	err = run(ctx,
		statement(`delete from @inbox_pauses where not `+pauseLasts),
		statement(`insert into @inbox_pauses (`+pauseColumns+`) values ($1, $2, $3, $4, $5, {now}, {now} + {interval $6})
on conflict (worker, consumer, destination) do update set reason = excluded.reason, note = excluded.note, until = excluded.until
returning `+pauseColumns, Text(p.Worker), p.Consumer, p.Destination, string(p.Reason), column.Text(p.Note, maxError), Retention(length)).named(SavePause).Scan(pauseDest(&saved)...))
	return withoutExpiry(saved), err
}

// EndPause implements [driver.Pauser].
func (run Pauser) EndPause(ctx context.Context, p driver.Pause) (bool, error) {
	var n int
	err := run(ctx, statement(`delete from @inbox_pauses where `+isPause, Text(p.Worker), p.Consumer, p.Destination).Count(&n))
	return n > 0, err
}

// Lock returns the pause with p's Worker, Consumer and Destination, if it has not ended. No other transaction can store
// or end that pause until this one ends. The caller must then save the pause or roll back, because Lock may have
// inserted a placeholder row.
func (run Pauser) Lock(ctx context.Context, p *driver.Pause) (stored driver.Pause, found bool, err error) {
	// Only an existing row can be locked. So if the pause is missing, this inserts one that has already ended.
	err = run(ctx, statement(`insert into @inbox_pauses (`+pauseColumns+`) values ($1, $2, $3, $4, '', {now}, {-infinity})
on conflict (worker, consumer, destination) do update set reason = excluded.reason`, Text(p.Worker), p.Consumer, p.Destination, string(p.Reason)),
		statement(`select `+pauseColumns+` from @inbox_pauses where `+isPause, Text(p.Worker), p.Consumer, p.Destination).ScanIfAny(&found, pauseDest(&stored)...))
	return stored, found, err
}
