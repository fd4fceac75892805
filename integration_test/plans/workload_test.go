package plans_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
)

const (
	consumer    = "billing"
	destination = "orders"
)

var (
	order   = driver.Order{Keep: true, BlockedByDead: true, MaxWaiting: 10}
	inRun   = driver.BeginOptions{LockTimeout: time.Minute, Order: order, Brief: true}
	inCall  = driver.BeginOptions{LockTimeout: time.Minute, IgnoreParked: true, ReportDiscarded: true}
	payload = []byte("{}")
)

// workload sends every statement that runs for each message, or periodically.
type workload[Tx any] struct {
	*testing.T
	store inbox.Store[Tx]
	// check follows each call of the store.
	check func()
	keys  int
}

func (w *workload[Tx]) run(d *database) {
	for _, size := range []int{1, 3} {
		w.handleAndReplay(size)
		w.parkAndRetry(size)
	}
	w.storeList()
	w.copyDeadLetter()
	w.runPipeline()
	w.expireRuns()
	w.serveRequests()
	w.useOwnTransaction()
	w.relay()
	w.makeSlot()
	w.pollIdle()
	w.pollShared()
	w.countBacklog()
	w.cleanUp()
	w.runUntilReleased(d)
}

func (w *workload[Tx]) called(err error) {
	w.Helper()
	must(w, err)
	w.check()
}

func (w *workload[Tx]) newClaims(n int) []driver.Claim {
	claims := make([]driver.Claim, n)
	for i := range claims {
		w.keys++
		key := fmt.Sprint("key", w.keys)
		claims[i] = driver.Claim{
			Consumer: consumer, MessageKey: key, Fingerprint: payload, Lane: key,
			Source: "orders/0", Position: broker.At(int64(w.keys)), Retention: time.Hour,
		}
	}
	return claims
}

// transact calls each for the claimed entries, and commits.
func (w *workload[Tx]) transact(claims []driver.Claim, o driver.BeginOptions, each func(b driver.Batch[Tx], i int)) {
	w.Helper()
	b, err := w.store.Begin(w.Context(), claims, o)
	must(w, err)
	defer b.Abort()
	for i, e := range b.Entries() {
		if e.Claimed() {
			each(b, i)
		}
	}
	w.called(b.Commit(w.Context()))
}

func (w *workload[Tx]) succeed(b driver.Batch[Tx], i int) {
	_, err := b.Start(w.Context(), i)
	must(w, err)
	must(w, b.Finish(w.Context(), i, true, payload))
	b.Skipped(i, "a reason")
	b.RanJob(i, &broker.Message{Body: payload})
}

func (w *workload[Tx]) park(claims []driver.Claim, state driver.ParkedState) {
	w.transact(claims, inRun, func(b driver.Batch[Tx], i int) {
		c := &claims[i]
		must(w, b.Park(w.Context(), i, driver.Parked{
			Key: c.Key, Fingerprint: c.Fingerprint, Lane: c.Lane, Lease: c.Parked, State: state, Reason: driver.ReasonStored,
			Message: &broker.Message{Body: payload}, Copy: true,
		}))
	})
}

func (w *workload[Tx]) handleAndReplay(size int) {
	ctx := w.Context()
	claims := w.newClaims(size)
	for range 4 { // After some replays, a store reads before it claims.
		w.transact(claims, inRun, w.succeed)
	}
	unknown := w.newClaims(size)
	for i := range unknown {
		unknown[i].CheckDiscarded = true
	}
	_, err := w.store.Peek(ctx, append(unknown, claims...))
	w.called(err)
	_, err = w.store.Lookup(ctx, claims[0].Key)
	w.called(err)
	w.called(w.store.SaveReplays(ctx, driver.ReplayReport{Consumer: consumer, Keys: []driver.KeyReplays{{MessageKey: claims[0].MessageKey, Count: 1}}}))

	expiring := w.newClaims(size)
	for i := range expiring {
		expiring[i].Retention = time.Microsecond
	}
	_, err = w.store.MarkStart(ctx, expiring[0])
	w.called(err)
	w.called(w.store.UnmarkStart(ctx, expiring[0], size == 1))
	w.transact(expiring, inRun, w.succeed)
	w.transact(expiring, inRun, func(driver.Batch[Tx], int) {})
	w.transact(expiring, inRun, w.succeed)
}

func (w *workload[Tx]) parkAndRetry(size int) {
	for _, longLease := range []bool{false, true} {
		first := w.newClaims(size)
		behind := w.newClaims(size)
		noLane := w.newClaims(size)
		for i := range size {
			behind[i].Lane = first[i].Lane
			noLane[i].Lane = ""
		}
		w.park(first, driver.ParkedRetry)
		w.park(first, driver.ParkedRetry)
		w.park(behind, driver.ParkedWaiting)
		w.park(noLane, driver.ParkedRetry)
		w.transact(first, inCall, w.succeed)

		var leases []driver.Lease
		for _, c := range w.lease(size, driver.Order{}, longLease) {
			leases = append(leases, c.Parked)
		}
		w.called(w.store.Release(w.Context(), leases))
		w.park(w.lease(size, order, longLease), driver.ParkedRetry)
		w.transact(w.lease(size, order, longLease), inRun, w.succeed)
		w.transact(w.lease(size, order, longLease), inRun, w.succeed)
	}
}

func (w *workload[Tx]) lease(limit int, o driver.Order, longLease bool) (claims []driver.Claim) {
	w.Helper()
	leased, err := w.store.Lease(w.Context(), driver.LeaseRequest{Consumer: consumer, Limit: limit, For: time.Hour, Order: o})
	w.called(err)
	if len(leased.Rows) != limit {
		w.Fatalf("leased %d rows, want %d", len(leased.Rows), limit)
	}
	for _, row := range leased.Rows {
		claims = append(claims, driver.Claim{Key: row.Key, Fingerprint: row.Fingerprint, Lane: row.Lane, Parked: row.Lease, LongLease: longLease})
	}
	return claims
}

// listSize is the number of events in a webhook's request.
const listSize = 40

// storeList stores the events of a request for another consumer, so that the other steps do not lease them.
func (w *workload[Tx]) storeList() {
	claims := w.newClaims(listSize)
	for i := range claims {
		claims[i].Consumer = "webhooks"
		claims[i].Lane = ""
	}
	w.park(claims, driver.ParkedRetry)
}

func (w *workload[Tx]) copyDeadLetter() {
	w.park(w.newClaims(1), driver.ParkedDead)
	rows, err := w.store.LeaseCopies(w.Context(), driver.CopyRequest{Consumer: consumer, Limit: 10, For: time.Hour})
	w.called(err)
	w.called(w.store.PostponeCopies(w.Context(), []driver.Lease{rows[0].Lease}, time.Hour))
	w.called(w.store.EndCopies(w.Context(), []driver.Lease{rows[0].Lease}))
}

func (w *workload[Tx]) runPipeline() {
	ctx := w.Context()
	c := w.newClaims(1)[0]
	for _, step := range []*driver.Step{{Name: "charge", Status: driver.StepDone}, nil} {
		leased, _, err := w.store.Acquire(ctx, c, inRun, time.Hour)
		w.called(err)
		w.called(w.store.Extend(ctx, leased, time.Hour))
		_, err = w.store.Steps(ctx, c.Key)
		w.called(err)
		b, err := w.store.Resume(ctx, leased, driver.ResumeOptions{LockTimeout: time.Minute, Step: step, HasCalled: func() bool { return true }})
		must(w, err)
		w.succeed(b, 0)
		w.called(b.Commit(ctx))
		if step != nil {
			w.called(w.store.GiveUp(ctx, leased))
		}
	}
}

// expireRuns lets two unfinished runs with a call expire. A claim replaces the first, and cleanUp purges the second.
func (w *workload[Tx]) expireRuns() {
	ctx := w.Context()
	claims := w.newClaims(2)
	for _, c := range claims {
		c.Retention = time.Microsecond
		leased, _, err := w.store.Acquire(ctx, c, inRun, time.Hour)
		w.called(err)
		b, err := w.store.Resume(ctx, leased, driver.ResumeOptions{LockTimeout: time.Minute, Step: &driver.Step{Name: "charge", Kind: "call", Status: driver.StepDone}})
		must(w, err)
		w.succeed(b, 0)
		w.called(b.Commit(ctx))
		w.called(w.store.GiveUp(ctx, leased))
	}
	w.transact(claims[:1], inRun, w.succeed)
}

func (w *workload[Tx]) serveRequests() {
	for _, mode := range []idempotency.Mode{idempotency.Atomic, idempotency.Leased} {
		keys, err := idempotency.New[Tx](w.store, "api", &idempotency.Config{SharedKeys: true, Mode: mode, Logger: slog.New(slog.DiscardHandler)})
		must(w, err)
		handler := keys.Handler(http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) { response.WriteHeader(http.StatusCreated) }))
		key := w.newClaims(1)[0].MessageKey
		for range 2 {
			request := httptest.NewRequestWithContext(w.Context(), http.MethodPost, "/", nil)
			request.Header.Set(idempotency.HeaderKey, key)
			response := httptest.NewRecorder()
			handler.ServeHTTP(response, request)
			if response.Code != http.StatusCreated {
				w.Fatalf("%v: status %d: %s", mode, response.Code, response.Body)
			}
			w.check()
		}
	}
}

// useOwnTransaction calls the methods that run with their caller's settings.
func (w *workload[Tx]) useOwnTransaction() {
	ctx := w.Context()
	key := w.newClaims(1)[0].MessageKey
	w.transact(w.newClaims(1), inRun, func(b driver.Batch[Tx], i int) {
		tx, err := b.Start(ctx, i)
		must(w, err)
		for range 2 {
			_, err = w.store.Claim(ctx, tx, consumer, key)
			must(w, err)
		}
		must(w, w.store.SaveResult(ctx, tx, consumer, key, payload))
		row := driver.OutboxRecord{Destination: destination, Message: broker.Message{ID: key}, DueAt: time.Unix(1, 0)}
		must(w, w.store.AddOutbox(ctx, tx, []driver.OutboxRecord{row}))
		must(w, w.store.AddScheduled(ctx, tx, row))
		row.TimerID = key
		must(w, w.store.AddScheduled(ctx, tx, row))
		for _, c := range []driver.Cancellation{{}, {IsTimer: true}, {MayBeGenerated: true}, {MayBeGenerated: true, LacksTenant: true}} {
			c.Destination = destination
			c.ID = "another message"
			_, err = w.store.CancelScheduled(ctx, tx, c)
			must(w, err)
		}
		must(w, b.Finish(ctx, i, true, nil))
	})
}

func (w *workload[Tx]) relay() {
	ctx := w.Context()
	_, err := w.store.PollScheduled(ctx, []string{destination, "idle"}, nil)
	w.called(err)
	_, err = w.store.MoveScheduled(ctx, destination, 10)
	w.called(err)
	_, err = w.store.PollOutbox(ctx, []string{destination, "idle"}, nil)
	w.called(err)
	entries, err := w.store.ScanOutbox(ctx, destination, 10, nil)
	w.called(err)
	lease := driver.OutboxLease{Destination: destination, Token: 1, For: time.Hour}
	_, err = w.store.LeaseOutbox(ctx, lease, entries)
	w.called(err)
	w.called(w.store.SettleOutbox(ctx, lease, driver.OutboxResult{Published: []int64{entries[0].ID}, Refused: entries[1].ID}))
	_, err = w.store.SweepOutbox(ctx, destination, entries[0].ID, 10)
	w.called(err)
	_, err = w.store.ScanJobLanes(ctx, driver.JobDestination("reminder"), []int64{1, 2}, 10)
	w.called(err)
	ids := []int64{entries[2].ID} // The lease has ended, so nothing changes.
	w.called(w.store.SettleOutbox(ctx, lease, driver.OutboxResult{Running: ids, Finished: ids, Returned: ids}))
}

// makeSlot replaces the waiting job of a schedule that runs only its latest slot.
func (w *workload[Tx]) makeSlot() {
	const name = "report"
	_, now, err := w.store.Schedules().List(w.Context())
	w.called(err)
	row := driver.OutboxRecord{Destination: driver.JobDestination(name), Message: broker.Message{ID: "slot"}}
	w.called(w.store.Schedules().Advance(w.Context(), driver.Schedule{Name: name, StartedAt: now, NextSlot: now}, func(*driver.Schedule) (driver.SlotJobs, error) {
		return driver.SlotJobs{Rows: []driver.OutboxRecord{row}, ReplacesWaiting: true}, nil
	}))
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
