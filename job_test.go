package ackafter_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/pipeline"
)

type textJob = ackafter.Job[*sql.Tx, string]

// note books its argument behind the job's tenant.
func note(ctx context.Context, tx *sql.Tx, m *inbox.Message, text string) error {
	_, err := tx.ExecContext(ctx, fmt.Sprintf(`insert into bookings values ('%s/%s')`, m.Tenant, text))
	return err
}

func (r *rig) add(job *textJob, texts ...string) {
	r.Helper()
	r.commit(func(tx *sql.Tx) (err error) {
		for _, text := range texts {
			err = errors.Join(err, job.Add(r.Context(), tx, text))
		}
		return err
	})
}

func (r *rig) after(job *textJob, tenant, id string, delay time.Duration, text string) {
	r.Helper()
	r.commit(func(tx *sql.Tx) error { return job.After(r.Context(), tx, tenant, id, delay, text) })
}

func (r *rig) wantCanceled(job *textJob, tenant, id string, want bool) {
	r.Helper()
	r.commit(func(tx *sql.Tx) error {
		canceled, err := job.Cancel(r.Context(), tx, tenant, id)
		if canceled != want {
			r.Errorf("Cancel of %q for %q returned %v", id, tenant, canceled)
		}
		return err
	})
}

// awaitJobs waits until no timer and no job is left, apart from dead letters.
func (r *rig) awaitJobs() {
	r.Helper()
	r.eventually("the end of the jobs", func() bool {
		return r.count("inbox_scheduled") == 0 && r.count("inbox_outbox") == 0 && r.count("inbox_parked where state <> 'dead'") == 0
	})
}

// The rows are those of the first release with jobs.
func TestStoredJobsRun(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	must(r.db.ExecContext(t.Context(), string(must(os.ReadFile("testdata/sqlite-jobs.sql")))))
	app := r.newApp()
	job := app.Job("notes", note, &ackafter.JobConfig[string]{Lane: func(string) string { return "A" }})
	r.wantCanceled(job, "acme", "canceled", true)
	r.after(job, "acme", "replaced", time.Hour, "new")
	if lanes := r.count("(select distinct lane from inbox_scheduled)"); lanes != 1 {
		t.Errorf("the stored timers and the new one have %d lanes", lanes)
	}
	r.start(app)
	r.makeTimersDue()
	r.awaitJobs()
	r.wantBookings("/added acme/kept acme/new")
}

func (r *rig) makeTimersDue() {
	must(r.db.ExecContext(r.Context(), `update inbox_scheduled set due_at = created_at`))
}

func TestJobRunsOnceIfItsTransactionCommits(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		var failed atomic.Bool
		app := r.newApp()
		job := app.Job("notes", func(ctx context.Context, tx *sql.Tx, m *inbox.Message, text string) error {
			must(0, note(ctx, tx, m, text))
			switch {
			case text == "hopeless":
				return inbox.Permanent(errors.New("no way"))
			case text == "flaky" && !failed.Swap(true):
				return errors.New("once")
			}
			return nil
		}, nil)
		api := app.Idempotent("api", customerOf, func(w http.ResponseWriter, request *http.Request, tx *sql.Tx) {
			must(0, job.Add(request.Context(), tx, "requested"))
			w.WriteHeader(http.StatusAccepted)
		}, nil)
		tx := must(r.db.BeginTx(r.Context(), nil))
		must(0, errors.Join(job.Add(r.Context(), tx, "rolled back"), job.After(r.Context(), tx, "", "A1", 0, "rolled back"), tx.Rollback()))
		r.add(job, "twin", "twin", "flaky", "hopeless")
		r.start(app)
		for range 2 {
			r.wantStatus(r.post(api, "/", "ann"), http.StatusAccepted)
		}
		r.awaitJobs()
		r.wantBookings("/flaky /twin /twin ann/requested")
		if dead := must(r.store.ListParked(r.Context(), driver.ParkedFilter{Limit: 9})); len(dead) != 1 || dead[0].Consumer != "notes" || dead[0].Error != "no way" {
			r.Errorf("dead letters: %+v", dead)
		}
	})
}

func TestTimersBelongToATenantAndAJob(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		app := r.newApp()
		job, other := app.Job("expiry", note, nil), app.Job("reminder", note, nil)
		api := app.Idempotent("api", customerOf, func(w http.ResponseWriter, request *http.Request, tx *sql.Tx) {
			must(0, errors.Join(job.After(request.Context(), tx, "", "A1", time.Hour, "canceled"), job.After(request.Context(), tx, "", "заказ 2", time.Hour, "none")))
			w.WriteHeader(http.StatusAccepted)
		}, nil)
		r.start(app)
		r.wantStatus(r.post(api, "/", "ann"), http.StatusAccepted)
		r.after(job, "acme", "A1", time.Minute, "replaced")
		r.after(job, "acme", "A1", time.Hour, "second")
		r.after(job, "Acme", "A1", time.Hour, "kept")
		r.after(other, "", "A1", time.Hour, "reminder")
		r.wantCanceled(job, "ann", "A1", false)
		r.wantCanceled(job, "", "a1", false)
		r.wantCanceled(job, "", "A1", true)
		r.wantCanceled(job, outbox.NoTenant, "A1", false)
		r.wantBookings("")
		r.makeTimersDue()
		r.awaitJobs()
		r.after(job, "acme", "A1", -time.Hour, "again")
		r.awaitJobs()
		r.wantBookings("/none /reminder Acme/kept acme/again acme/second")
	})
}

// No process moves the timers meanwhile.
func TestADueTimerIsNeitherCanceledNorReplaced(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		app := r.newApp()
		job := app.Job("expiry", note, nil)
		r.after(job, "", "A1", 0, "due")
		r.wantCanceled(job, "", "A1", false)
		r.after(job, "", "A1", time.Hour, "canceled")
		r.wantCanceled(job, "", "A1", true)
		r.start(app)
		r.awaitJobs()
		r.wantBookings("/due")
	})
}

// The transactions have the server's isolation level, which on MySQL locks gaps.
func TestConcurrentCallsLeaveOneTimer(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		job := r.newApp().Job("expiry", note, nil)
		for id := range 10 {
			var callers sync.WaitGroup
			for caller := range 4 {
				callers.Go(func() { r.after(job, "", fmt.Sprint(id, "-", caller%2), time.Hour, "") })
			}
			callers.Wait()
		}
		if n := r.count("inbox_scheduled"); n != 20 {
			r.Errorf("%d timers for 20 ids", n)
		}
	})
}

func TestJobsOfALaneKeepTheirOrder(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		var mu sync.Mutex
		var job *textJob
		ran := map[byte][]string{}
		handle := func(_ context.Context, _ *sql.Tx, m *inbox.Message, text string) error {
			if strings.HasSuffix(text, "05") && m.Attempt == 1 {
				return inbox.RetryAfter(errors.New("parked"), 20*time.Millisecond)
			}
			mu.Lock()
			defer mu.Unlock()
			ran[text[0]] = append(ran[text[0]], text)
			return nil
		}
		for i := range 2 {
			app := r.newApp()
			job = app.Job("steps", handle, &ackafter.JobConfig[string]{
				Lane:  func(text string) string { return text[:1] },
				Inbox: &inbox.Config{Worker: fmt.Sprint(i), BatchSize: 1, Parking: inbox.Parking{Hold: time.Millisecond}},
			})
			r.start(app)
		}
		for i := range 30 {
			r.add(job, fmt.Sprintf("a%02d", i), fmt.Sprintf("b%02d", i), fmt.Sprintf("c%02d", i))
		}
		r.awaitJobs()
		mu.Lock()
		defer mu.Unlock()
		for _, lane := range []byte("abc") {
			if texts := ran[lane]; len(texts) != 30 || !slices.IsSorted(texts) {
				r.Errorf("ran %q", texts)
			}
		}
	})
}

// The slow job holds a lease that later jobs need too, and outlasts the stop's beginning.
func TestASlowJobDelaysNoOther(t *testing.T) {
	t.Parallel()
	r := newPostgresRig(t)
	started, release := make(chan struct{}), make(chan struct{})
	var job *textJob
	var stops []func()
	for i := range 2 {
		app := r.newApp()
		job = app.Job("notes", func(ctx context.Context, tx *sql.Tx, m *inbox.Message, text string) error {
			if text == "slow" {
				close(started)
				<-release
			}
			return note(ctx, tx, m, text)
		}, &ackafter.JobConfig[string]{Inbox: &inbox.Config{Worker: fmt.Sprint(i)}})
		stops = append(stops, r.start(app))
	}
	r.add(job, "slow")
	<-started
	r.add(job, slices.Repeat([]string{"quick"}, 200)...)
	r.eventually("the quick jobs", func() bool { return r.count("bookings") == 200 && r.count("inbox_outbox") == 1 })
	var stopping sync.WaitGroup
	for _, stop := range stops {
		stopping.Go(stop)
	}
	r.eventually("the stop of both relays", func() bool { return strings.Count(r.logged(), `"ackafter: stopped" part=outbox`) == 2 })
	close(release)
	stopping.Wait()
	if booked, left, leased := r.count("bookings"), r.count("inbox_outbox"), r.count("inbox_outbox_leases where token <> 0"); booked != 201 || left+leased > 0 {
		t.Errorf("%d bookings, %d jobs and %d leases", booked, left, leased)
	}
	if strings.Contains(r.logged(), "outcome=replay") {
		t.Errorf("a job was delivered twice:\n%s", r.logged())
	}
}

// The lane has more jobs than a consumer holds and than a scan lists.
func TestALongLaneDelaysNoOtherJob(t *testing.T) {
	t.Parallel()
	r := newPostgresRig(t)
	app, release := r.newApp(), make(chan struct{})
	job := app.Job("notes", func(ctx context.Context, tx *sql.Tx, m *inbox.Message, text string) error {
		if text == "long" {
			<-release
		}
		return note(ctx, tx, m, text)
	}, &ackafter.JobConfig[string]{Lane: func(text string) string { return text }})
	r.add(job, "long")
	must(r.db.ExecContext(t.Context(), `insert into inbox_outbox (destination, lane, message_id, body, created_at)
select destination, lane, n, body, created_at from inbox_outbox, generate_series(1, 12000) as n`))
	r.add(job, "other")
	r.start(app)
	r.eventually("the other job", func() bool { return r.count("bookings") == 1 })
	close(release)
	r.eventually("progress in the lane", func() bool { return r.count("bookings") > 200 })
}

// On MySQL at REPEATABLE READ, an upsert would lock the gap in front of the replaced timer.
func TestReplacingATimerBlocksNoOther(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	mysqltest.Each(t, func(t *testing.T, server string) {
		r := newServerRig(t, mysqltest.Open(t, mysqltest.Migrated(t, server)+"?innodb_lock_wait_timeout=5"))
		job := r.newApp().Job("expiry", note, nil)
		r.after(job, "", "m", time.Hour, "")
		r.commit(func(tx *sql.Tx) error {
			err := job.After(t.Context(), tx, "", "m", time.Hour, "")
			r.after(job, "", "a", time.Hour, "")
			r.after(job, "", "z", time.Hour, "")
			return err
		})
	})
}

// The release that has stored the job runs it after a rollback.
func TestARenamedArgumentIsNotLost(t *testing.T) {
	t.Parallel()
	type (
		before struct{ ID string }
		after  struct{ OrderID string }
	)
	r := newRig(t)
	old, renamed := r.newApp(), r.newApp()
	job := old.Job("expiry", func(ctx context.Context, tx *sql.Tx, m *inbox.Message, b before) error { return note(ctx, tx, m, b.ID) }, nil)
	renamed.Job("expiry", func(ctx context.Context, tx *sql.Tx, m *inbox.Message, a after) error {
		return note(ctx, tx, m, a.OrderID)
	}, nil)
	r.commit(func(tx *sql.Tx) error { return job.Add(t.Context(), tx, before{"A1"}) })
	stop := r.start(renamed)
	r.eventually("a failed attempt", func() bool { return strings.Contains(r.logged(), `unknown field \"ID\"`) })
	stop()
	r.start(old)
	r.awaitJobs()
	r.wantBookings("/A1")
}

func TestARenamedJobKeepsItsKeysAndWhatWaits(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		app := r.newApp()
		old := app.Job("old", noteCharge, byShopAndID())
		stop := r.start(app)
		r.addCharges(old, charge{Shop: "a", ID: "ran"})
		r.awaitJobs()
		stop()
		r.addCharges(old, charge{Shop: "a", ID: "waiting"})
		r.commit(func(tx *sql.Tx) error {
			return old.After(r.Context(), tx, "b", "id", time.Hour, charge{Shop: "b", ID: "timer"})
		})

		admin := must(operations.New(r.store, r.db, nil))
		_, err := admin.RetireConsumer(r.Context(), "old")
		r.has(fmt.Sprint(err), "jobs or timers wait for it")
		_, err = admin.RenameConsumer(r.Context(), operations.RenameRequest{From: "old", To: "new", Tenant: "a"})
		r.has(fmt.Sprint(err), "it is a job")
		must(admin.RenameConsumer(r.Context(), operations.RenameRequest{From: "old", To: "new"}))

		app = r.newApp()
		app.Job("old", noteCharge, byShopAndID())
		r.fails(app, `was renamed to "new"`)
		app = r.newApp()
		r.addCharges(app.Job("new", noteCharge, byShopAndID()), charge{Shop: "a", ID: "ran"})
		r.start(app)
		r.makeTimersDue()
		r.awaitJobs()
		r.wantBookings("a/ran a/waiting b/timer")
	})
}

// A process whose dependency is down gives back the jobs that it has taken.
func TestASickProcessLeavesItsJobsToAnother(t *testing.T) {
	t.Parallel()
	r := newPostgresRig(t)
	var tried atomic.Bool
	sick := r.newApp()
	job := sick.Job("notes", func(context.Context, *sql.Tx, *inbox.Message, string) error {
		tried.Store(true)
		return inbox.Outage(errors.New("down"))
	}, &ackafter.JobConfig[string]{Inbox: &inbox.Config{Worker: "sick"}})
	r.add(job, slices.Repeat([]string{"text"}, 100)...)
	stopSick := r.start(sick)
	r.eventually("an attempt", tried.Load)
	healthy := r.newApp()
	healthy.Job("notes", note, nil)
	r.start(healthy)
	r.eventually("most jobs", func() bool { return r.count("bookings") >= 80 && r.count("inbox_outbox") == 0 }) // Its probes have parked a few.
	stopSick()
	r.awaitJobs()
	if n := r.count("bookings"); n != 100 {
		t.Errorf("%d bookings", n)
	}
}

func TestAnInstanceWithoutTheHandlerLeavesAJob(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	web := r.newApp()
	job := web.Job("expiry", nil, &ackafter.JobConfig[string]{AddOnly: true})
	other := web.Job("other", note, nil)
	r.start(web)
	r.add(job, "added")
	r.after(job, "", "T1", 0, "timer")
	r.after(other, "", "A1", 0, "other")
	r.eventually("the other job", func() bool { return r.count("bookings") > 0 })
	r.wantBookings("/other")
	worker := r.newApp()
	worker.Job("expiry", note, nil)
	r.start(worker)
	r.awaitJobs()
	r.wantBookings("/added /other /timer")
}

func TestAnOperatorPausesAJob(t *testing.T) {
	t.Parallel()
	for name, pause := range map[string]driver.Pause{"consumer": {Consumer: "notes"}, "destination": {Destination: "job:notes"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			app := r.newApp()
			job, other := app.Job("notes", note, nil), app.Job("other", note, nil)
			pause.Reason = driver.PauseOperator
			must(r.store.SavePause(r.Context(), pause, 0))
			r.add(job, "paused")
			r.start(app)
			r.after(other, "", "A1", 0, "other")
			r.eventually("the other job", func() bool { return r.count("bookings") > 0 })
			r.wantBookings("/other")
			must(r.store.EndPause(r.Context(), pause))
			r.awaitJobs()
			r.wantBookings("/other /paused")
		})
	}
}

// The first attempt fails after its step, which sets a timer for the same job.
func TestAPipelineJobSkipsItsCompletedSteps(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	var job *textJob
	job = app.PipelineJob("refund", func(ctx context.Context, run *pipeline.Run[*sql.Tx], m *inbox.Message, text string) error {
		_, err := run.Tx(ctx, "book", func(ctx context.Context, tx *sql.Tx, _ pipeline.Step) (struct{}, error) {
			if len(text) < 3 {
				must(0, job.After(ctx, tx, m.Tenant, string(m.Key), 0, text+"x"))
			}
			return struct{}{}, note(ctx, tx, m, text)
		})
		if m.Attempt == 1 {
			return errors.New("once")
		}
		return err
	}, nil)
	r.start(app)
	r.after(job, "acme", "A1", 0, "x")
	r.eventually("three runs", func() bool { return r.count("bookings") == 3 })
	r.awaitJobs()
	r.wantBookings("acme/x acme/xx acme/xxx")
}

func TestArgumentsOfAJobStayExact(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	got := make(chan any, 1)
	job := app.Job("exact", func(_ context.Context, _ *sql.Tx, _ *inbox.Message, args map[string]any) error {
		got <- args["cents"]
		return nil
	}, nil)
	r.start(app)
	r.commit(func(tx *sql.Tx) error { return job.Add(r.Context(), tx, map[string]any{"cents": 1<<53 + 1}) })
	if cents := <-got; cents != json.Number("9007199254740993") {
		t.Errorf("got %#v", cents)
	}
}

func TestJobRejectsBadInput(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	job := app.Job("any", nil, &ackafter.JobConfig[any]{AddOnly: true})
	opaque := app.Job("opaque", nil, &ackafter.JobConfig[fmt.Stringer]{AddOnly: true})
	r.commit(func(tx *sql.Tx) error {
		ctx := r.Context()
		_, cancelErr := job.Cancel(ctx, tx, "", "")
		for word, err := range map[string]error{
			"the timer's id": job.After(ctx, tx, "", strings.Repeat("x", 201), 0, nil),
			"1 to 200 bytes": cancelErr,
			"the tenant":     job.After(ctx, tx, "a\x00", "A1", 0, nil),
			"chan int":       job.Add(ctx, tx, make(chan int)),
			"Stringer":       opaque.Add(ctx, tx, time.Second),
			"too large":      job.Add(ctx, tx, strings.Repeat("x", 1<<20)),
		} {
			if r.has(fmt.Sprint(err), word, "job "); !inbox.IsPermanent(err) || !errors.Is(err, outbox.ErrInvalid) && !errors.Is(err, outbox.ErrTooLarge) {
				t.Errorf("%s: %v", word, err)
			}
		}
		return nil
	})
	if n := r.count("inbox_outbox") + r.count("inbox_scheduled"); n > 0 {
		t.Errorf("%d jobs were stored", n)
	}
}

func TestADelayWithoutAUnitIsRejected(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	job, events := app.Job("expiry", note, nil), app.Destination("events", brokerIsDown)
	for _, delay := range []time.Duration{-time.Second, 0, time.Millisecond} {
		r.after(job, "", delay.String(), delay, "due")
	}
	r.commit(func(tx *sql.Tx) error {
		_, scheduled := events.ScheduleAfter(t.Context(), tx, 15, outbox.Message{})
		for _, err := range []error{job.After(t.Context(), tx, "", "A1", 900, "early"), scheduled} {
			r.has(fmt.Sprint(err), "a number needs a unit")
			if !errors.Is(err, outbox.ErrInvalid) || inbox.IsPermanent(err) {
				t.Errorf("not a retryable ErrInvalid: %v", err)
			}
		}
		return nil
	})
	if n := r.count("inbox_scheduled"); n != 3 {
		t.Errorf("%d timers, want 3", n)
	}
}

func TestRunReportsTheMistakesOfJobs(t *testing.T) {
	t.Parallel()
	type private struct{ Order struct{ cents int } }
	r := newRig(t)
	app := r.newApp()
	app.Job("twice", note, nil)
	app.Job("twice", note, nil)
	app.Job("", note, nil)
	broken := app.Job[string]("nil", nil, nil)
	app.Job("private", nil, &ackafter.JobConfig[private]{AddOnly: true})
	app.Job("tenant", note, &ackafter.JobConfig[string]{Inbox: &inbox.Config{Tenant: eventID.Key}})
	app.Job("steps", note, &ackafter.JobConfig[string]{Pipeline: &pipeline.Config{}})
	app.PipelineJob("inbox", nil, &ackafter.JobConfig[string]{Pipeline: &pipeline.Config{Inbox: &inbox.Config{}}})
	app.Destination("job:twice", nil)
	r.fails(app, "belongs to an earlier job", "must not be empty", `job "nil": inbox: handler`, "unexported field cents", "Inbox.Tenant",
		"App.PipelineJob", "Pipeline.Inbox", "belong to jobs")
	r.has(fmt.Sprint(broken.Add(t.Context(), nil, "")), "a mistake that Run reports")
}
