package sqlstore

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
)

// This file lists the periodic calls that the parts of a process share; see package cadence. Those on the parked table
// are too costly to run for many consumers at once. So they share a search for the consumers that have rows to work on,
// and only those consumers send their own statements.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {force-index} only guides the planner.

// sharedCalls has a group for each operation.
type sharedCalls struct {
	pauses         cadence.Group[bool, []driver.Pause]
	saveInstances  cadence.Group[heartbeat, struct{}]
	instances      cadence.Group[string, []instanceRow]
	beat           cadence.Group[consumerRun, []consumerRun]
	catchUp        cadence.Group[progress, []progress]
	checkpoints    cadence.Group[[]string, driver.CheckpointState]
	losses         cadence.Group[string, []lossRow]
	purge          cadence.Group[driver.PurgeRequest, workerStep]
	sampleAll      cadence.Group[bool, driver.ServerSample]
	sampleNoHolder cadence.Group[bool, driver.ServerSample]

	dueRows, dueCopies, anyRows parkedSearch
}

// parkedSearch finds the consumers that have a certain kind of parked row.
type parkedSearch = cadence.Group[parkedQuestion, parkedAnswer]

type parkedQuestion struct {
	consumer string
	interval time.Duration // until the consumer asks again
}

type parkedAnswer struct {
	consumers []string
	cost      retry.Poll // of one consumer's share of the search
}

// hasParkedRow is the condition that a consumer has a parked row p that meets where. It reads one entry of the index, whose
// order must be that of order.
func hasParkedRow(consumer, index, where, order string) string {
	return `(select 1 from @inbox_parked as p {force-index ` + index + `} where p.consumer = ` + consumer + ` and ` + where +
		` order by ` + order + ` limit 1) is not null`
}

// hasPendingRow is hasParkedRow for a pending row. lane is {has-lane} or {no-lane}, and due is a further condition or empty.
func hasPendingRow(consumer, lane, due string) string {
	return hasParkedRow(consumer, `inbox_parked_due`, lane+` and `+IsPending+due, dueAt)
}

// hasRowDueSoon is the condition that a consumer has a pending row that is held, waits in a lane, or is due within $2
// microseconds.
func hasRowDueSoon(consumer string) string {
	const andSoon = ` and ` + dueAt + ` <= {start} + {interval $2}`
	return hasPendingRow(consumer, `{no-lane}`, andSoon) + "\n  or " + hasPendingRow(consumer, `{has-lane}`, andSoon) +
		"\n  or " + hasPendingRow(consumer, `{has-lane}`, andWaiting)
}

// hasDueCopy is the condition that the copy of one of a consumer's dead letters is due.
func hasDueCopy(consumer string) string {
	return hasParkedRow(consumer, `inbox_parked_copies`, `p.copy_at is not null and p.state = 'dead' and p.copy_at <= {start}`, `p.copy_at`)
}

// hasAnyRow is the condition that a consumer has a parked row in any state.
func hasAnyRow(consumer string) string {
	return hasPendingRow(consumer, `{no-lane}`, "") + "\n  or " + hasPendingRow(consumer, `{has-lane}`, "") +
		"\n  or " + hasParkedRow(consumer, `inbox_parked_dead`, isDeadOrDiscarded, diedAt)
}

// mayHaveDueRows is false if the consumer has no row to lease or to release before its next periodic poll.
func (s *Store) mayHaveDueRows(ctx context.Context, consumer string, pacer *retry.PollPacer) (bool, error) {
	return s.mayHave(ctx, &s.shared.dueRows, consumer, pacer, func(ctx context.Context, m *measuredSearch, consumers []string, interval time.Duration) ([]string, error) {
		return m.namesWhere(ctx, consumers, hasRowDueSoon, 2*interval.Microseconds()) // Twice, because the next poll may be late.
	})
}

// mayHaveDueCopies is false if the consumer has no copy of a dead letter to publish.
func (s *Store) mayHaveDueCopies(ctx context.Context, consumer string, pacer *retry.PollPacer) (bool, error) {
	return s.mayHave(ctx, &s.shared.dueCopies, consumer, pacer, func(ctx context.Context, m *measuredSearch, consumers []string, _ time.Duration) ([]string, error) {
		return m.namesWhere(ctx, consumers, hasDueCopy)
	})
}

// mayHaveRows is false if the consumer has no parked row.
func (s *Store) mayHaveRows(ctx context.Context, consumer string) (bool, error) {
	return s.mayHave(ctx, &s.shared.anyRows, consumer, nil, func(ctx context.Context, m *measuredSearch, consumers []string, _ time.Duration) ([]string, error) {
		return m.namesWhere(ctx, consumers, hasAnyRow)
	})
}

// mayHave reports whether find returns the consumer. find gets all consumers that ask at this tick, and the longest of
// their intervals. If the call is not periodic, mayHave returns true without a query. pacer may be nil.
func (s *Store) mayHave(ctx context.Context, group *parkedSearch, consumer string, pacer *retry.PollPacer,
	find func(ctx context.Context, m *measuredSearch, consumers []string, interval time.Duration) ([]string, error),
) (bool, error) {
	own := parkedQuestion{consumer, cadence.Interval(ctx)}
	if own.interval == 0 {
		return true, nil
	}
	answer, err := group.Do(ctx, own, func(ctx context.Context, all []parkedQuestion) (parkedAnswer, error) {
		return call(ctx, s, "look for parked messages", func(ctx context.Context) (a parkedAnswer, err error) {
			var consumers []string
			var longest time.Duration
			for _, q := range all {
				consumers = append(consumers, q.consumer)
				longest = max(longest, q.interval)
			}
			search := s.newSearch(nil)
			a.consumers, err = find(ctx, search, consumers, longest)
			a.cost = retry.Poll{Took: search.poll.Took / time.Duration(len(all)), RoundTrips: 1}
			return a, err
		})
	})
	search := s.newSearch(pacer)
	search.poll = answer.cost
	search.record(0, err)
	return slices.Contains(answer.consumers, consumer), err
}
