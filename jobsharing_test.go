package ackafter_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
)

// slowJobs is a handler that does not finish a job whose text begins with "slow" until release is called.
type slowJobs struct {
	started  atomic.Int64
	released chan struct{}
	release  func()
}

func newSlowJobs() *slowJobs {
	s := &slowJobs{released: make(chan struct{})}
	s.release = sync.OnceFunc(func() { close(s.released) })
	return s
}

func (s *slowJobs) handle(ctx context.Context, tx *sql.Tx, m *inbox.Message, text string) error {
	if strings.HasPrefix(text, "slow") {
		s.started.Add(1)
		<-s.released
	}
	return note(ctx, tx, m, text)
}

// laneBeforeColon gives the job "a:1" the lane "a", and a job without a colon none.
func laneBeforeColon(text string) string {
	if lane, _, has := strings.Cut(text, ":"); has {
		return lane
	}
	return ""
}

// After its quick jobs, the first process fetches more than it can start.
func TestABusyProcessLeavesItsJobsToAFreeOne(t *testing.T) {
	t.Parallel()
	onEachServer(t, func(r *rig) {
		slow := newSlowJobs()
		defer slow.release()
		var mu sync.Mutex
		var ordered []string
		start := func(worker string) *textJob {
			app := r.newApp()
			job := app.Job("notes", func(ctx context.Context, tx *sql.Tx, m *inbox.Message, text string) error {
				if laneBeforeColon(text) != "" {
					mu.Lock()
					ordered = append(ordered, text)
					mu.Unlock()
				}
				return slow.handle(ctx, tx, m, text)
			}, &ackafter.JobConfig[string]{Lane: laneBeforeColon, Inbox: &inbox.Config{Worker: worker, BatchSize: 1}})
			r.start(app)
			return job
		}
		job := start("busy")
		r.add(job, slices.Repeat([]string{"quick"}, 40)...)
		r.awaitJobs()
		r.add(job, "slow", "slow", "slow")
		r.eventually("three slow jobs", func() bool { return slow.started.Load() == 3 })
		texts := append(slices.Repeat([]string{"quick"}, 40), "slow")
		for i := range 40 {
			texts = append(texts, "quick", fmt.Sprintf("lane:%02d", i))
		}
		r.add(job, texts...)
		r.eventually("the fourth slow job", func() bool { return slow.started.Load() == 4 })
		r.add(job, slices.Repeat([]string{"quick"}, 40)...) // Some are in the buckets of the slow jobs.
		start("free")
		r.eventually("the other jobs", func() bool { return r.count("bookings") == 200 && r.count("inbox_outbox") == 4 })
		r.eventually("the release of all buckets", func() bool { return r.count("inbox_outbox_leases where token <> 0") == 0 })
		slow.release()
		r.awaitJobs()
		mu.Lock()
		defer mu.Unlock()
		if log := r.logged(); len(ordered) != 40 || !slices.IsSorted(ordered) || strings.Contains(log, "outcome=replay") || strings.Contains(log, "in_flight") {
			r.Errorf("the lane ran %q, and the log is:\n%s", ordered, log)
		}
	})
}

// Its process has crashed, and has left the mark behind.
func TestARunningJobIsLeftAloneUntilItsMarkExpires(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	job := app.Job("notes", note, &ackafter.JobConfig[string]{Lane: laneBeforeColon})
	r.add(job, "alone", "a:1")
	r.exec(`update inbox_outbox set run_token = 1, run_until = created_at + 3600000000`)
	r.add(job, "a:2", "other")
	r.start(app)
	r.eventually("the other job", func() bool { return r.count("inbox_outbox") <= 3 })
	r.wantBookings("/other")
	r.exec(`update inbox_outbox set run_until = 1`)
	r.awaitJobs()
	r.wantBookings("/a:1 /a:2 /alone /other")
}

// listingStore counts the outbox rows that its scans and sweeps list.
type listingStore struct {
	*inboxsql.Store
	listed atomic.Int64
}

func (s *listingStore) count(rows []driver.OutboxEntry, err error) ([]driver.OutboxEntry, error) {
	s.listed.Add(int64(len(rows)))
	return rows, err
}

func (s *listingStore) ScanOutbox(ctx context.Context, destination string, limit int, pacer *retry.PollPacer) ([]driver.OutboxEntry, error) {
	return s.count(s.Store.ScanOutbox(ctx, destination, limit, pacer))
}

func (s *listingStore) ScanJobLanes(ctx context.Context, destination string, lanes []int64, perLane int) ([]driver.OutboxEntry, error) {
	return s.count(s.Store.ScanJobLanes(ctx, destination, lanes, perLane))
}

// lengthenLanes doubles the rows of the outbox n times.
func (r *rig) lengthenLanes(n int) {
	for i := range n {
		r.exec(fmt.Sprintf(`insert into inbox_outbox (destination, lane, message_id, body, created_at)
select destination, lane, concat(id, '-%d'), body, created_at from inbox_outbox`, i))
	}
}

func TestOtherJobsRunBesideALongLane(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		store := &listingStore{Store: r.store}
		app := must(ackafter.New[*sql.Tx](store, &ackafter.Config{Logger: r.logger()}))
		var long atomic.Int64
		var mu sync.Mutex
		var ordered []string
		job := app.Job("notes", func(ctx context.Context, tx *sql.Tx, m *inbox.Message, text string) error {
			switch laneBeforeColon(text) {
			case "long":
				long.Add(1)
				return nil
			case "short":
				mu.Lock()
				defer mu.Unlock()
				ordered = append(ordered, text)
			}
			return note(ctx, tx, m, text)
		}, &ackafter.JobConfig[string]{Lane: laneBeforeColon, Inbox: &inbox.Config{BatchSize: 1}})
		r.add(job, "long:")
		r.lengthenLanes(14)
		stop := r.start(app)
		for round := range 2 {
			var texts []string
			for i := range 15 {
				texts = append(texts, "other", fmt.Sprintf("short:%d%02d", round, i))
			}
			r.add(job, texts...)
			r.eventually("the other jobs", func() bool { return r.count("bookings") == 30*(round+1) })
		}
		stop()
		if n := long.Load(); n > 6000 || !slices.IsSorted(ordered) {
			r.Errorf("%d jobs of the long lane ran first, and the short lane ran %q", n, ordered)
		}
		if listed, ran := store.listed.Load(), long.Load(); listed > 20*ran+15_000 {
			r.Errorf("the scans have listed %d rows for %d jobs", listed, ran)
		}
	})
}

func TestARunningJobIsNotOverdue(t *testing.T) {
	t.Parallel()
	onEachServer(t, func(r *rig) {
		slow := newSlowJobs()
		defer slow.release()
		app := r.newApp()
		job := app.Job("notes", slow.handle, &ackafter.JobConfig[string]{Lane: laneBeforeColon, Inbox: &inbox.Config{Workers: 2, BatchSize: 1}})
		longAgo := `'1970-06-01'`
		if !strings.HasSuffix(r.Name(), "/postgres") {
			longAgo = `10000000000000`
		}
		want := func(isLate bool, advice string) {
			r.Helper()
			r.exec(`update inbox_outbox set created_at = ` + longAgo)
			backlog := must(r.store.CountOutbox(r.Context()))[0]
			var got string
			for _, f := range must(r.store.Advise(r.Context(), driver.AdviceRequest{})) {
				if f.Code == "outbox_overdue" {
					got += f.Advice
				}
			}
			if (backlog.Oldest.Year() == 1970) != isLate || (got != "") != isLate || !strings.HasPrefix(got, advice) {
				r.Errorf("the backlog is %+v, and the advice %q", backlog, got)
			}
		}
		r.add(job, "slow", "slow:1", "slow:2")
		want(true, "Make sure that a process")
		r.start(app)
		r.eventually("the marks", func() bool { return r.count("inbox_outbox where run_token is not null") == 2 })
		want(false, "")
		r.add(job, "waits for a worker")
		want(true, "Add workers")
	})
}
