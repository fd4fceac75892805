package operations_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

const day = 24 * time.Hour

func (r rig) register(t *testing.T, consumer string, retention time.Duration) {
	t.Helper()
	var microseconds *int64
	if retention > 0 {
		microseconds = new(retention.Microseconds())
	}
	r.insert(t, "inbox_consumers", "consumer, key_definition, retention_us, first_seen_at, last_seen_at", consumer, consumer, microseconds, r.start, r.start)
}

func sum(counts []int64) (n int64) {
	for _, c := range counts {
		n += c
	}
	return n
}

func TestSummaries(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, r rig) {
		r.register(t, "billing", day)
		r.register(t, "idle", day)
		for i, age := range []time.Duration{0, 0, 10 * time.Minute, 2 * time.Hour, 2 * day} {
			r.insertKey(t, key("billing", "", fmt.Sprint(i)), inbox.StatusDone, r.ago(age), r.ago(age-day))
		}
		r.insertKey(t, key("billing", "", "unfinished"), inbox.StatusProcessing, r.start, r.ago(-day))
		r.insertKey(t, key("unregistered", "", "A"), inbox.StatusDone, r.start, r.ago(-time.Hour))
		for i, reason := range []inbox.Reason{inbox.ReasonConflict, inbox.ReasonAttempts, inbox.ReasonAttempts} {
			r.park(t, key("billing", "", fmt.Sprint("D", i)), driver.ParkedDead, reason)
		}
		r.park(t, key("billing", "", "R"), driver.ParkedRetry, inbox.ReasonFailed)
		r.insert(t, "inbox_outbox", "destination, lane, message_id, created_at", "orders", 1, "m", r.ago(time.Minute))

		activity, err := r.Activity(t.Context(), time.Hour)
		noError(t, err)
		want := map[string][]int64{"billing": make([]int64, 60), "idle": make([]int64, 60), "unregistered": make([]int64, 60)}
		want["billing"][59], want["billing"][49], want["unregistered"][59] = 2, 1, 1
		equal(t, "activity", activity, operations.Activity{
			Start: r.start.Truncate(time.Minute).Add(-59 * time.Minute).UTC(), Step: time.Minute, Intervals: 60, Handled: want, Failed: map[string][]int64{},
		})

		summary, err := r.Summary(t.Context())
		noError(t, err)
		parked := r.ago(time.Hour).UTC()
		equal(t, "summary", summary, operations.Summary{
			Consumers: []operations.ConsumerStats{{
				Consumer: summary.Consumers[0].Consumer, Registered: true, Expired: 1, OldestExpiry: r.ago(day).UTC(),
				Retry: 1, Dead: 3, Conflicts: 1, OldestParked: parked, OldestPending: parked,
			}, {Consumer: summary.Consumers[1].Consumer, Registered: true}},
			Outbox: []driver.OutboxBacklog{{Destination: "orders", Messages: 1, Oldest: r.ago(time.Minute).UTC()}},
		})

		groups, err := r.GroupParked(t.Context(), driver.ParkedFilter{State: driver.ParkedDead})
		noError(t, err)
		for limit, want := range map[int]operations.Failures{0: {Groups: groups}, 2: {Groups: groups}, 1: {Groups: groups[:1], More: true}} {
			failures, err := r.Failures(t.Context(), "billing", driver.ParkedDead, limit)
			noError(t, err)
			equal(t, fmt.Sprint("failures up to ", limit), failures, want)
		}

		_, err = r.db.ExecContext(t.Context(), "drop table "+r.prefix+"inbox_outbox")
		noError(t, err)
		if summary, err := r.Summary(t.Context()); !errors.Is(err, inbox.ErrNoSchema) {
			t.Errorf("without an outbox: %+v, %v", summary, err)
		}
	})
}

// Every table has more than ReadLimit rows.
func TestSummariesOfLargeTables(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	onEachStore(t, func(t *testing.T, r rig) {
		const rows = operations.ReadLimit + 1000
		r.register(t, "busy", day)
		r.register(t, "brief", time.Hour)
		r.register(t, "forever", -1)
		// The consumer busy has handled 100 keys a second, for 33.5 minutes.
		r.series(t, rows, `insert into @inbox (consumer, message_key, source, processed_at, expires_at)
			select 'busy', n, 'live', `+r.timeSQL("-n * 10000")+`, `+r.timeSQL("86400000000 - n * 10000")+` from series`)
		r.series(t, rows, `insert into @inbox (consumer, message_key, processed_at, expires_at)
			select 'brief', n, `+r.timeSQL("-86400000000")+`, `+r.timeSQL("-n")+` from series`)
		r.series(t, rows, `insert into @inbox_parked (consumer, message_key, state, reason, source, parked_at, updated_at)
			select 'busy', n, 'dead', 'outside window', case n % 2 when 0 then 'live' else 'stuck' end, `+r.timeSQL("-60000000")+`, `+r.timeSQL("0")+` from series`)
		r.series(t, rows, `insert into @inbox_outbox (destination, lane, message_id, created_at) select 'orders', n, n, `+r.timeSQL("0")+` from series`)
		r.insertKey(t, key("brief", "", "new"), inbox.StatusDone, r.start, r.ago(-time.Hour))
		r.park(t, key("busy", "", "R"), driver.ParkedRetry, inbox.ReasonFailed)

		for period, shortened := range map[time.Duration]bool{5 * time.Minute: false, time.Hour: true} {
			a, err := r.Activity(t.Context(), period)
			noError(t, err)
			busy := a.Handled["busy"]
			_, forever := a.Handled["forever"]
			if a.Shortened != shortened || len(busy) < 30 || forever || sum(a.Handled["brief"]) != 1 || sum(busy) > operations.ReadLimit {
				t.Fatalf("%v: %+v", period, a)
			}
			// Each interval before the current one is complete.
			equal(t, "counts", slices.Compact(busy[:len(busy)-1]), []int64{int64(100 * a.Step.Seconds())})
		}
		s, err := r.Summary(t.Context())
		noError(t, err)
		brief, busy := s.Consumers[0], s.Consumers[1]
		equal(t, "capped", []bool{s.ExpiredCapped, s.PendingCapped, s.DeadCapped, s.OutboxCapped}, []bool{true, false, true, true})
		equal(t, "counts", []int64{brief.Expired, busy.Retry, busy.Dead, s.Outbox[0].Messages}, []int64{operations.ReadLimit, 1, operations.ReadLimit, operations.ReadLimit})
		if f, err := r.Failures(t.Context(), "", driver.ParkedDead, 0); err != nil || !f.Capped || f.Groups[0].Count != operations.ReadLimit {
			t.Errorf("failures: %+v, %v", f, err)
		}
		found, err := r.Findings(t.Context(), driver.AdviceRequest{})
		noError(t, err)
		if found = slices.DeleteFunc(found, func(f inbox.Finding) bool { return f.Code != health.OutsideWindowCode }); len(found) != 1 || found[0].Value != "stuck" {
			t.Errorf("findings: %+v", found)
		}
	})
}
