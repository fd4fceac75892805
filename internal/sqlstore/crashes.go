package sqlstore

import (
	"context"
	"strconv"

	"github.com/ackafter/ackafter/internal/driver"
)

// This file stores what a consumer needs to find a message that crashes its process. Table inbox_runs has a heartbeat
// for each call of Run. Table inbox_starts has the crash marks: a mark is committed before a message runs and removed
// afterwards, so a mark that remains shows that the process died.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {replan} only guides the planner.

// consumerRun is a row of inbox_runs.
type consumerRun struct {
	consumer string
	driver.RunRecord
}

// Beat implements [driver.CrashCounter]. It stores a heartbeat of the Run r, and returns all Runs of the consumer as
// they were before that heartbeat.
func (s *Store) Beat(ctx context.Context, consumer string, r driver.RunRecord) (runs []driver.RunRecord, err error) {
	all, err := s.shared.beat.Do(ctx, consumerRun{consumer, r}, s.beatAll)
	for _, run := range all {
		if run.consumer == consumer {
			runs = append(runs, run.RunRecord)
		}
	}
	return runs, err
}

// beatAll stores a heartbeat of each Run, and returns the Runs of their consumers as they were before.
func (s *Store) beatAll(ctx context.Context, own []consumerRun) ([]consumerRun, error) {
	var consumers []string
	var rows [][]any
	for _, r := range own {
		consumers = append(consumers, r.consumer)
		rows = append(rows, []any{r.consumer, r.ID, Text(r.Worker), Text(r.Host)})
	}
	return call(ctx, s, "record a run", func(ctx context.Context) (runs []consumerRun, err error) {
		before := collect(statement(`select consumer, run_id, worker, host, {micros {now} - beat_at} from @inbox_runs where consumer {in-texts $1} order by run_id`,
			TextList(consumers)), &runs, func(r *consumerRun) []any {
			return []any{&r.consumer, &r.ID, &r.Worker, &r.Host, (*durationColumn)(&r.Age)}
		})
		beats := upsertRows(`insert into @inbox_runs (consumer, run_id, worker, host, started_at, beat_at)`, rows,
			`on conflict (consumer, run_id) do update set beat_at = excluded.beat_at`)
		err = s.write(ctx, append([]Statement{before}, beats...)...)
		return runs, err
	})
}

// EndRuns implements [driver.CrashCounter]. It deletes the heartbeats of the Runs with these ids. It also sets the
// consumer's last_seen_at, and deletes up to 1,000 expired crash marks.
func (s *Store) EndRuns(ctx context.Context, consumer string, ids ...string) error {
	if len(ids) == 0 {
		return nil
	}
	const expired = `s.updated_at <= {now} - {interval $2}`
	return s.db.Call(ctx, ofConsumer("end runs", consumer), func(ctx context.Context) error {
		return s.write(ctx,
			statement(`delete from @inbox_runs where consumer = $1 and run_id {in-texts $2}`,
				consumer, List(ids, func(id string) []any { return []any{id} })),
			statement(`update @inbox_consumers set last_seen_at = {now} where consumer = $1`, consumer),
			Change{
				Table: "inbox_starts", As: "s", Where: `s.consumer = $1 and ` + expired, Order: `limit 1000`, Lock: "try-lock-across", Route: expired,
			}.With(consumer, driver.MarkRetention.Microseconds()))
	})
}

// markStart adds a crash mark for a message, and returns the number of its marks. It returns no row if the key is done.
// Marks older than driver.MarkRetention do not count. That duration is a literal, because Citus loses the types of the
// arguments if this ON CONFLICT clause has an argument.
var markStart = `insert into @inbox_starts as s (tenant, consumer, message_key, fingerprint, starts, worker, updated_at)
select cast($1 as text), cast($2 as text), cast($3 as text), {bytes $4}, 1, cast($5 as text), {now}
where not exists (select 1 from @inbox as i where ` + IsKey + ` and i.status = 'done' and not ` + IsExpired + `)
on conflict (tenant, consumer, message_key, fingerprint) do update set
  starts = case when excluded.updated_at - s.updated_at < {interval ` + strconv.FormatInt(driver.MarkRetention.Microseconds(), 10) + `}
    then s.starts + 1 else 1 end,
  worker = excluded.worker, updated_at = excluded.updated_at
returning starts`

// MarkStart implements [driver.CrashCounter]. It adds a crash mark, and returns how many the message now has, or 0 if
// its key is done.
func (s *Store) MarkStart(ctx context.Context, c driver.Claim) (int, error) {
	return call(ctx, s, ofConsumer("mark a message", c.Consumer), func(ctx context.Context) (marks int, err error) {
		if err := CheckKey(c.Key); err != nil {
			return 0, err
		}
		args := ClaimKey(&c).Args(NotNull(c.Fingerprint), Text(c.Worker))
		err = s.write(ctx, statement(markStart, args...).named(MarkStart).Scan(&marks))
		return marks, err
	})
}

// UnmarkStart implements [driver.CrashCounter]. It removes one crash mark of the message or, if all is true, every
// mark.
func (s *Store) UnmarkStart(ctx context.Context, c driver.Claim, all bool) error {
	const ofMessage = ` where tenant = $1 and consumer = $2 and message_key = $3 and fingerprint = $4 {replan}`
	args := ClaimKey(&c).Args(NotNull(c.Fingerprint))
	return s.db.Call(ctx, ofConsumer("unmark a message", c.Consumer), func(ctx context.Context) error {
		if all {
			return s.write(ctx, statement(`delete from @inbox_starts`+ofMessage, args...))
		}
		return s.write(ctx,
			statement(`update @inbox_starts set starts = starts - 1, updated_at = {now}`+ofMessage, args...),
			statement(`delete from @inbox_starts`+ofMessage+` and starts <= 0`, args...))
	})
}
