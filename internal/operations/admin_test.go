package operations_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/pipeline"
)

// The cases share one database, because migrating takes most of the time. Each has its own consumers.
func TestAdmin(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, r rig) {
		for name, test := range map[string]func(*testing.T, rig){
			"history": testHistory, "search": testSearch, "stats": testStats, "retry": testRetry, "discard": testDiscard, "resolve": testResolve,
			"stopped runs": testStoppedRuns, "erase": testErase, "horizon": testHorizon, "canceled": testCanceled, "outbox": testOutbox,
		} {
			t.Run(name, func(t *testing.T) { test(t, r) })
		}
	})
}

func key(consumer, tenant, messageKey string) inbox.Key {
	return inbox.Key{Consumer: consumer, Tenant: tenant, MessageKey: messageKey}
}

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s:\n got %+v\nwant %+v", what, got, want)
	}
}

func testHistory(t *testing.T, r rig) {
	older, newer := key("mailer", "acme", "H1"), key("audit", "", "H1")
	r.insertKey(t, older, inbox.StatusDone, r.ago(time.Hour), r.ago(-time.Hour))
	r.insertKey(t, newer, inbox.StatusDone, r.ago(time.Minute), r.ago(-time.Hour))
	r.insert(t, "inbox_horizons", "consumer, source, position, updated_at", "mailer", "orders/0", 7, r.start)
	r.insert(t, "inbox_replays", "consumer, message_key, handled_at, replays, last_at", "audit", "H1", r.ago(time.Minute), 3, r.start)
	id := r.park(t, newer, driver.ParkedDead, inbox.ReasonConflict)

	h, err := r.History(t.Context(), operations.KeyFilter{MessageKey: "H1"})
	if err != nil || len(h.Records) != 2 || len(h.Parked) != 1 {
		t.Fatalf("%+v, %v", h, err)
	}
	a, b := h.Records[0], h.Records[1]
	if a.Key != older || !a.Covered || b.Key != newer || b.Covered || b.Replays.Count != 3 || h.Parked[0].ID != id {
		t.Errorf("%+v", h)
	}
	for f, want := range map[operations.KeyFilter][2]int{
		{MessageKey: "H1", Tenant: "acme"}: {1, 0}, {MessageKey: "H1", Consumer: "audit"}: {1, 1}, {MessageKey: "H"}: {}, {}: {},
	} {
		h, err := r.History(t.Context(), f)
		noError(t, err)
		equal(t, fmt.Sprintf("records and parked messages of %+v", f), [2]int{len(h.Records), len(h.Parked)}, want)
	}
}

func testStats(t *testing.T, r rig) {
	r.insert(t, "inbox_consumers", "consumer, key_definition, retention_us, first_seen_at, last_seen_at", "stats", "json:id;v1", day.Microseconds(), r.start, r.start)
	for i, age := range []time.Duration{-time.Minute, 30 * time.Minute, 2 * day} {
		r.insertKey(t, key("stats", "", fmt.Sprint("S", i)), inbox.StatusDone, r.ago(age), r.ago(age-day))
	}
	r.park(t, key("stats", "", "S3"), driver.ParkedDead, inbox.ReasonConflict)
	r.park(t, key("stats", "", "S4"), driver.ParkedDiscarded, inbox.ReasonConflict)
	r.insert(t, "inbox_runs", "consumer, run_id, started_at, beat_at", "stats", "live", r.start, r.ago(-time.Minute))
	r.insert(t, "inbox_runs", "consumer, run_id, started_at, beat_at", "stats", "dead", r.start, r.ago(time.Minute))

	stats, err := r.Stats(t.Context(), "stats")
	noError(t, err)
	consumer := operations.Consumer{Name: "stats", KeyDefinition: "json:id;v1", Retention: day, LastSeen: r.start.UTC()}
	beating := consumer
	beating.LastSeen = r.ago(-time.Minute).UTC()
	equal(t, "stats", stats, operations.Stats{Keys: 3, Bytes: max(stats.Bytes, 1), Consumers: []operations.ConsumerStats{{
		Consumer: beating, Registered: true, Instances: 1, Keys: 3, Expired: 1, OldestExpiry: r.ago(day).UTC(),
		LastMinute: 1, LastHour: 2, Dead: 1, Conflicts: 1, OldestParked: r.ago(time.Hour).UTC(),
	}}})
	consumers, err := r.Consumers(t.Context())
	noError(t, err)
	equal(t, "consumers", consumers, []operations.Consumer{consumer})
	expired, err := r.Expired(t.Context())
	noError(t, err)
	equal(t, "expired", expired, []operations.ExpiredKeys{{Consumer: "stats", Count: 1, Oldest: r.ago(day).UTC()}})
	if _, err := r.Stats(t.Context(), "nobody"); !errors.Is(err, inbox.ErrNotFound) {
		t.Errorf("unknown consumer: %v", err)
	}
}

func testRetry(t *testing.T, r rig) {
	var ids []int64
	for i, reason := range []inbox.Reason{inbox.ReasonConflict, inbox.ReasonAttempts, inbox.ReasonAttempts, inbox.ReasonAttempts, inbox.ReasonAttempts} {
		ids = append(ids, r.park(t, key("retry", "", fmt.Sprint("R", i)), driver.ParkedDead, reason))
	}
	req := operations.BulkRequest{Action: operations.Retry, Filter: driver.ParkedFilter{Consumer: "retry", State: driver.ParkedDead}, DryRun: true}
	conflict := []operations.Skipped{{Reason: operations.SkipConflict, Count: 1}}
	if n, err := r.Estimate(t.Context(), req); n != 4 || err != nil {
		t.Errorf("estimate: %d, %v", n, err)
	}
	if got, err := r.Apply(t.Context(), req); got.Count != 4 || got.LastID != 0 || len(got.Groups) != 1 || !slices.Equal(got.Skipped, conflict) || err != nil {
		t.Errorf("dry run: %+v, %v", got, err)
	}

	// Intercept refuses the second batch.
	stop := errors.New("stop")
	var sizes, counts []int
	req.DryRun, req.BatchSize, req.Limit = false, 2, 3
	req.Intercept = func(ctx context.Context, size int, call func(context.Context) error) error {
		if size > 0 {
			if sizes = append(sizes, size); len(sizes) == 2 {
				return stop
			}
		}
		return call(ctx)
	}
	req.AfterBatch = func(_ context.Context, sofar operations.BulkResult) error {
		counts = append(counts, sofar.Count)
		return nil
	}
	got, err := r.Apply(t.Context(), req)
	equal(t, "error", err, stop)
	equal(t, "result", got, operations.BulkResult{Count: 2, Skipped: conflict, LastID: ids[2]})
	equal(t, "batch sizes and counts", [][]int{sizes, counts}, [][]int{{2, 1}, {2}})

	got, err = r.Apply(t.Context(), operations.BulkRequest{Action: operations.Retry, IDs: []int64{1 << 40, ids[0], ids[0]}})
	noError(t, err)
	equal(t, "by id", got, operations.BulkResult{Count: 1, Skipped: []operations.Skipped{{Reason: operations.SkipMissing, Count: 1}}, LastID: ids[0]})
	if left, err := r.ListParked(t.Context(), req.Filter); len(left) != 2 || left[0].ID != ids[3] || err != nil {
		t.Errorf("still dead: %+v, %v", left, err)
	}
}

func testDiscard(t *testing.T, r rig) {
	id := r.park(t, key("discard", "", "D1"), driver.ParkedDead, inbox.ReasonConflict)
	req := operations.BulkRequest{Action: operations.Discard, Note: "jo: test", Filter: driver.ParkedFilter{Consumer: "discard", State: driver.ParkedDead}}
	got, err := r.Apply(t.Context(), req)
	noError(t, err)
	equal(t, "result", got, operations.BulkResult{Count: 1, LastID: id})
	if row, err := r.GetParked(t.Context(), id); err != nil || row.State != driver.ParkedDiscarded || row.Error != "jo: test" || row.Message.Body != nil {
		t.Errorf("%+v, %v", row, err)
	}
	req.Filter, req.IDs = driver.ParkedFilter{}, []int64{id}
	got, err = r.Apply(t.Context(), req)
	noError(t, err)
	equal(t, "again", got, operations.BulkResult{Skipped: []operations.Skipped{{Reason: operations.SkipDiscarded, Count: 1}}})
}

func testResolve(t *testing.T, r rig) {
	for _, tenant := range []string{"a", "b"} {
		r.insertKey(t, key("shop", tenant, "P1"), inbox.StatusProcessing, r.start, r.ago(-time.Hour))
		r.insert(t, "inbox_steps", "consumer, tenant, message_key, step, kind, status, attempts, started_at", "shop", tenant, "P1", "charge", "call", "started", 1, r.start)
		r.park(t, key("shop", tenant, "P1"), driver.ParkedDead, inbox.ReasonNeedsReconciliation)
	}
	happened := pipeline.Outcome{Happened: true}
	for messageKey, runs := range map[string]int{"P1": 2, "P2": 0} {
		_, err := r.Resolve(t.Context(), operations.KeyFilter{MessageKey: messageKey}, "charge", happened)
		if e, ok := errors.AsType[*operations.RunCountError](err); !ok || e.Runs != runs || errors.Is(err, inbox.ErrNotFound) != (runs == 0) {
			t.Errorf("%s: %v", messageKey, err)
		}
	}
	resolved, err := r.Resolve(t.Context(), operations.KeyFilter{MessageKey: "P1", Tenant: "a"}, "charge", happened)
	noError(t, err)
	equal(t, "resolved", resolved, operations.Resolved{Key: key("shop", "a", "P1"), Retried: 1})
	if calls, err := r.OpenCalls(t.Context(), "shop", 0); len(calls) != 1 || calls[0].Tenant != "b" || calls[0].Step.Name != "charge" || err != nil {
		t.Errorf("open calls: %+v, %v", calls, err)
	}
}

// A run without a parked message, such as an HTTP request, has open calls once it has stopped.
func testStoppedRuns(t *testing.T, r rig) {
	stopped := key("api", "", "R1")
	for _, k := range []inbox.Key{stopped, key("api", "other", "R1"), key("api", "", "running"), key("api", "", "retrying"), key("api", "", "finished")} {
		status, lease := inbox.StatusProcessing, r.ago(time.Minute)
		switch k.MessageKey {
		case "running":
			lease = r.ago(-time.Hour)
		case "retrying":
			r.park(t, k, driver.ParkedRetry, inbox.ReasonFailed)
		case "finished":
			status = inbox.StatusDone
		}
		r.insert(t, "inbox", "consumer, tenant, message_key, status, processed_at, lease_until", k.Consumer, k.Tenant, k.MessageKey, string(status), r.start, lease)
		for step, kind := range map[string]string{"charge": "call", "mail": "once"} {
			r.insert(t, "inbox_steps", "consumer, tenant, message_key, step, kind, status, correlation_id, started_at", k.Consumer, k.Tenant, k.MessageKey, step, kind, "started", "c1", r.start)
		}
	}
	step := driver.Step{Name: "charge", Kind: "call", Status: driver.StepStarted, Attempts: 1, CorrelationID: "c1", StartedAt: r.start.UTC()}
	want := []operations.OpenCall{{Key: stopped, Step: step}, {Key: key("api", "other", "R1"), Step: step}}
	calls, err := r.OpenCalls(t.Context(), "api", 0)
	noError(t, err)
	equal(t, "open calls", calls, want)
	resolved, err := r.ResolveRun(t.Context(), stopped, "charge", pipeline.Outcome{})
	noError(t, err)
	equal(t, "resolved", resolved, operations.Resolved{Key: stopped})
	calls, err = r.OpenCalls(t.Context(), "api", 0)
	noError(t, err)
	equal(t, "open calls afterwards", calls, want[1:])
}

// CountErasable predicts what Erase reports.
func testErase(t *testing.T, r rig) {
	for _, messageKey := range []string{"E1", "E2"} {
		r.insertKey(t, key("erase", "gone", messageKey), inbox.StatusDone, r.start, r.ago(-time.Hour))
		r.park(t, key("erase", "gone", messageKey), driver.ParkedDead, inbox.ReasonConflict)
	}
	// The key of these replays was deleted by hand.
	r.insert(t, "inbox_replays", "consumer, message_key, handled_at, replays, last_at", "erase", "E3", r.start, 3, r.start)
	for _, step := range []struct {
		req  driver.EraseRequest
		want driver.Erased
	}{
		{driver.EraseRequest{MessageKey: "E1"}, driver.Erased{Results: 1, Parked: 1}},
		{driver.EraseRequest{Tenant: "gone"}, driver.Erased{Results: 1, Parked: 1}},
		{driver.EraseRequest{Tenant: "gone", Keys: true}, driver.Erased{Keys: 2, Parked: 2}},
		{driver.EraseRequest{MessageKey: "E3"}, driver.Erased{}},
		{driver.EraseRequest{MessageKey: "E3", Keys: true}, driver.Erased{Keys: 1}},
		{driver.EraseRequest{MessageKey: "E3", Keys: true}, driver.Erased{}},
	} {
		counted, err := r.CountErasable(t.Context(), step.req)
		noError(t, err)
		step.req.Limit = 10
		erased, err := r.Erase(t.Context(), step.req)
		noError(t, err)
		equal(t, fmt.Sprintf("counted and erased for %+v", step.req), []driver.Erased{counted, erased}, []driver.Erased{step.want, step.want})
	}
}

func testHorizon(t *testing.T, r rig) {
	r.insert(t, "inbox_horizons", "consumer, source, position, updated_at", "horizon", "orders/0", 500, r.start)
	r.insertKey(t, key("horizon", "", "kept"), inbox.StatusDone, r.start, r.ago(-time.Hour))
	for i := range health.ManyOutsideWindow {
		r.park(t, key("horizon", "", fmt.Sprint("O", i)), driver.ParkedDead, inbox.ReasonOutsideWindow)
	}
	found, err := r.Findings(t.Context(), driver.AdviceRequest{Consumer: "horizon"})
	if err != nil || !slices.ContainsFunc(found, func(f inbox.Finding) bool { return f.Code == health.OutsideWindowCode && f.Value == "orders/0" }) {
		t.Errorf("findings: %+v, %v", found, err)
	}
	noError(t, r.ResetHorizon(t.Context(), "horizon", "orders/0"))
	if all, err := r.Horizons(t.Context(), "horizon"); len(all) != 1 || all[0].Position.Known || err != nil {
		t.Errorf("horizons: %+v, %v", all, err)
	}
	if h, err := r.History(t.Context(), operations.KeyFilter{MessageKey: "kept"}); err != nil || h.Records[0].Position.Known {
		t.Errorf("the key has kept its position: %+v, %v", h, err)
	}
	if err := r.ResetHorizon(t.Context(), "horizon", "orders/1"); !errors.Is(err, inbox.ErrNotFound) {
		t.Errorf("unknown source: %v", err)
	}
}

func second[T any](_ T, err error) error { return err }

func testCanceled(t *testing.T, r rig) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	retry := operations.BulkRequest{Action: operations.Retry, Filter: driver.ParkedFilter{State: driver.ParkedDead}}
	for name, err := range map[string]error{
		"Activity":      second(r.Activity(ctx, time.Hour)),
		"Failures":      second(r.Failures(ctx, "", driver.ParkedDead, 0)),
		"Search":        second(r.Search(ctx, operations.SearchRequest{Text: "K"})),
		"Summary":       second(r.Summary(ctx)),
		"Apply":         second(r.Apply(ctx, retry)),
		"Consumers":     second(r.Consumers(ctx)),
		"CountErasable": second(r.CountErasable(ctx, driver.EraseRequest{Tenant: "a"})),
		"Estimate":      second(r.Estimate(ctx, retry)),
		"Expired":       second(r.Expired(ctx)),
		"Findings":      second(r.Findings(ctx, driver.AdviceRequest{})),
		"GroupParked":   second(r.GroupParked(ctx, retry.Filter)),
		"History":       second(r.History(ctx, operations.KeyFilter{MessageKey: "K"})),
		"OpenCalls":     second(r.OpenCalls(ctx, "", 0)),
		"ResetHorizon":  r.ResetHorizon(ctx, "c", "s"),
		"Resolve":       second(r.Resolve(ctx, operations.KeyFilter{MessageKey: "K"}, "step", pipeline.Outcome{})),
		"Stats":         second(r.Stats(ctx, "")),
	} {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestInvalidArguments(t *testing.T) {
	t.Parallel()
	store, db := openSQLite(t)
	admin, err := operations.New(store, db, nil)
	noError(t, err)
	ctx := t.Context()
	for want, err := range map[string]error{
		"db: must not be nil":    second(operations.New(store, nil, nil)),
		"SQLite has no schemas":  second(operations.New(store, db, &operations.Config{Schema: "inbox"})),
		"store: must not be nil": second(operations.New((*inboxsql.Store)(nil), db, nil)),
		`Action = ""`:            second(admin.Apply(ctx, operations.BulkRequest{IDs: []int64{1}})),
		"IDs and Filter.State":   second(admin.Apply(ctx, operations.BulkRequest{Action: operations.Discard, Note: "jo", IDs: []int64{}})),
		"only one of them":       second(admin.Apply(ctx, operations.BulkRequest{Action: operations.Retry, IDs: []int64{1}, Filter: driver.ParkedFilter{Consumer: "other"}})),
		`State = "failed"`:       second(admin.Apply(ctx, operations.BulkRequest{Action: operations.Retry, Filter: driver.ParkedFilter{State: "failed"}})),
		`State = "all"`:          second(admin.ListParked(ctx, driver.ParkedFilter{State: "all"})),
		`Match = "exact"`:        second(admin.Search(ctx, operations.SearchRequest{Text: "K", Match: "exact"})),
		"period = 1s":            second(admin.Activity(ctx, time.Second)),
		"State: must be set":     second(admin.Failures(ctx, "", "", 0)),
		"Note: must say":         second(admin.Apply(ctx, operations.BulkRequest{Action: operations.Discard, Note: " ", IDs: []int64{1}})),
		"MessageKey and Tenant":  second(admin.CountErasable(ctx, driver.EraseRequest{Consumer: "billing"})),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestFindingsWithoutTables(t *testing.T) {
	t.Parallel()
	store, db := openSQLite(t)
	admin, err := operations.New(store, db, nil)
	noError(t, err)
	if found, err := admin.Findings(t.Context(), driver.AdviceRequest{}); !errors.Is(err, inbox.ErrNoSchema) || len(found) == 0 || found[0].Code != "tables_missing" {
		t.Errorf("%+v, %v", found, err)
	}
}
