package ackafter_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/pipeline"
)

type charge struct{ Shop, ID, Text string }

type chargeJob = ackafter.Job[*sql.Tx, charge]

func byID() *ackafter.JobConfig[charge] {
	return &ackafter.JobConfig[charge]{Key: keyfunc.JSON("ID"), Retention: time.Hour}
}

func byShopAndID() *ackafter.JobConfig[charge] {
	cfg := byID()
	cfg.Tenant = func(c charge) string { return c.Shop }
	return cfg
}

func noteCharge(ctx context.Context, tx *sql.Tx, m *inbox.Message, c charge) error {
	if c.Text == "hopeless" {
		return inbox.Permanent(errors.New("no way"))
	}
	return note(ctx, tx, m, c.ID+c.Text)
}

func (r *rig) addCharges(job *chargeJob, charges ...charge) {
	r.Helper()
	r.commit(func(tx *sql.Tx) error { return job.Add(r.Context(), tx, charges...) })
}

func (r *rig) wantInvalid(err error, words ...string) {
	r.Helper()
	if !errors.Is(err, outbox.ErrInvalid) || !inbox.IsPermanent(err) {
		r.Errorf("not a permanent ErrInvalid: %v", err)
	}
	r.has(fmt.Sprint(err), words...)
}

func TestAKeyedJobRunsOnceForItsKey(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		var job *chargeJob
		for range 2 {
			app := r.newApp()
			job = app.Job("charge", noteCharge, byShopAndID())
			r.start(app)
		}
		long := strings.Repeat("k", 600)
		r.addCharges(job, charge{"a", "1", ""}, charge{"a", "1", ""}, charge{"b", "1", ""}, charge{"", long, ""}, charge{"", long, ""})
		r.awaitJobs()
		r.commit(func(tx *sql.Tx) error { return job.After(r.Context(), tx, "a", "any id", 0, charge{"a", "1", ""}) })
		r.addCharges(job, charge{"a", "1", "other"})
		r.awaitJobs()
		r.wantBookings("/" + long + " a/1 b/1")
		if r.count("inbox_parked") != 1 || r.count("inbox_parked where reason = 'conflict' and tenant = 'a' and message_key = '1'") != 1 {
			r.Error("the job with other arguments is not the only dead letter")
		}
	})
}

func TestATimeInAKeyMustBeInUTC(t *testing.T) {
	t.Parallel()
	type reminder struct {
		Due  *time.Time
		Sent time.Time
	}
	r := newRig(t)
	app := r.newApp()
	keyedBy := func(name string, key keyfunc.Func) *ackafter.Job[*sql.Tx, reminder] {
		return app.Job(name, nil, &ackafter.JobConfig[reminder]{Key: key, AddOnly: true})
	}
	byText := keyedBy("text", keyfunc.JSON("Due"))
	byInstant := keyedBy("instant", keyfunc.Custom("unix", func(m *broker.Message) (string, error) {
		var args reminder
		err := json.Unmarshal(m.Body, &args)
		return fmt.Sprint(args.Due.Unix()), err
	}))
	utc := time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)
	r.commit(func(tx *sql.Tx) error {
		for _, zoned := range []time.Time{utc.In(time.FixedZone("", 3600)), utc.In(time.FixedZone("GMT", 0)), utc.Local()} {
			r.wantInvalid(byText.Add(r.Context(), tx, reminder{Due: &zoned}), "not in UTC")
			r.wantInvalid(byText.After(r.Context(), tx, "", "id", time.Hour, reminder{Due: &zoned}), "not in UTC")
			must(0, errors.Join(byText.Add(r.Context(), tx, reminder{&utc, zoned}), byInstant.Add(r.Context(), tx, reminder{Due: &zoned})))
		}
		return nil
	})
}

func TestADeadJobThatIsAddedAgainRunsOnlyWithOtherArguments(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	var isFixed atomic.Bool
	job := app.Job("charge", func(ctx context.Context, tx *sql.Tx, m *inbox.Message, c charge) error {
		if !isFixed.Load() {
			return inbox.Permanent(errors.New("no way"))
		}
		return noteCharge(ctx, tx, m, c)
	}, byID())
	r.start(app)
	r.addCharges(job, charge{ID: "1"})
	r.awaitJobs()
	isFixed.Store(true)
	r.addCharges(job, charge{ID: "1"}, charge{ID: "2"})
	r.awaitJobs()
	r.wantBookings("/2")
	if r.count("inbox_parked where duplicates = 1") != 1 {
		t.Errorf("the dead letter has not counted the duplicate:\n%s", r.logged())
	}
	r.addCharges(job, charge{ID: "1", Text: "corrected"})
	r.awaitJobs()
	r.wantBookings("/1corrected /2")
}

func TestAddTakesManyJobs(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		job := r.newApp().Job("charge", noteCharge, byID())
		charges := make([]charge, 200+16+3)
		for i := range charges {
			charges[i].ID = fmt.Sprintf("%03d", i)
		}
		r.commit(func(tx *sql.Tx) error {
			r.wantInvalid(job.Add(r.Context(), tx, charge{ID: "valid"}, charge{}), "job 1", "no key")
			return errors.Join(job.Add(r.Context(), tx), job.Add(r.Context(), tx, charges...))
		})
		rows := must(r.store.ListOutbox(r.Context(), driver.OutboxFilter{}, 1000))
		if len(rows) != len(charges) {
			r.Fatalf("%d rows for %d jobs", len(rows), len(charges))
		}
		for i, row := range rows {
			if row.JobKey != charges[i].ID {
				r.Fatalf("row %d has the key %q", i, row.JobKey)
			}
		}
	})
}

func TestAKeyedJobTakesItsTenantOnlyFromItsArguments(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	plain, ofShop := app.Job("plain", noteCharge, byID()), app.Job("shop", noteCharge, byShopAndID())
	api := app.Idempotent("api", customerOf, func(w http.ResponseWriter, request *http.Request, tx *sql.Tx) {
		ctx := request.Context()
		r.wantInvalid(plain.Add(ctx, tx, charge{ID: "1"}), "JobConfig.Tenant")
		r.wantInvalid(plain.After(ctx, tx, "ann", "t", 0, charge{ID: "2"}), "JobConfig.Tenant")
		r.wantInvalid(ofShop.After(ctx, tx, "", "t", 0, charge{Shop: "a", ID: "3"}), "timer's tenant differs")
		must(0, errors.Join(plain.After(ctx, tx, "", "t", 0, charge{ID: "4"}), ofShop.Add(ctx, tx, charge{Shop: "a", ID: "5"}, charge{ID: "6"})))
		w.WriteHeader(http.StatusAccepted)
	}, nil)
	r.start(app)
	r.wantStatus(r.post(api, "/", "ann"), http.StatusAccepted)
	r.awaitJobs()
	r.wantBookings("/4 /6 a/5")
}

func TestAHandlerThatAddsItsOwnKeyFailsForGood(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	var job *chargeJob
	job = app.Job("charge", func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, c charge) error {
		if c.ID == "first" {
			c.ID = "second"
		}
		return job.After(ctx, tx, "", "next", 0, c)
	}, byID())
	r.addCharges(job, charge{ID: "first"})
	r.start(app)
	r.awaitJobs()
	if r.count("inbox") != 1 || r.count("inbox_parked where message_key = 'second' and reason = 'permanent error' and error like '%its own key%'") != 1 {
		r.Errorf("the second job is no dead letter:\n%s", r.logged())
	}
}

// After a restore, the job is added again at another time, by another cause.
// The keys are deleted after each job, as by a restore or by the end of their window.
func TestTheIDsThatAKeyedJobSendsAreNewOnlyIfItsWindowIsShort(t *testing.T) {
	t.Parallel()
	const month = 30 * 24 * time.Hour
	for window, want := range map[time.Duration]int{-1: 3, month: 3, month - time.Second: 4} {
		if ids := newRig(t).idsOfKeyedJobs(window); ids != want {
			t.Errorf("with the window %s, four runs of three different jobs have sent %d ids, want %d", window, ids, want)
		}
	}
}

func (r *rig) idsOfKeyedJobs(window time.Duration) int {
	cfg := byID()
	cfg.Retention = window
	app := r.newApp()
	events := app.Destination("events", brokerIsDown)
	job := app.Job("charge", func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, _ charge) error {
		return events.Add(ctx, tx, outbox.Message{})
	}, cfg)
	r.start(app)
	for i, c := range []charge{{ID: "1"}, {ID: "1"}, {ID: "2"}, {ID: "1", Text: "later"}} {
		r.addCharges(job, c)
		r.eventually("the job", func() bool {
			return r.count("inbox_outbox where destination = 'events'") == i+1 && r.count("inbox_outbox where destination <> 'events'") == 0
		})
		must(r.db.ExecContext(r.Context(), `delete from inbox`))
	}
	return r.count("(select distinct message_id from inbox_outbox)")
}

func TestAFirstKeyNeedsThePreviousOne(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		app := r.newApp()
		r.addCharges(app.Job("charge", noteCharge, nil), charge{ID: "1"})
		stop := r.start(app)
		r.awaitJobs()
		stop()
		app = r.newApp()
		app.Job("charge", noteCharge, byID())
		r.fails(app, "set Config.PreviousKey to outbox.KeyFunc()")
	})
}

// A release without the key has run the job without a tenant, and has crashed before it could delete the job's row.
func TestAFirstKeyWithATenantFindsTheEarlierRun(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		cfg := byShopAndID()
		cfg.Inbox = &inbox.Config{PreviousKey: outbox.KeyFunc()}
		deliver := func(id string, configs ...*ackafter.JobConfig[charge]) {
			r.addCharges(r.newApp().Job("charge", nil, &ackafter.JobConfig[charge]{AddOnly: true}), charge{Shop: "a", ID: id})
			var messageID string
			must(0, r.db.QueryRowContext(r.Context(), `select message_id from inbox_outbox`).Scan(&messageID))
			for i, cfg := range configs {
				if i > 0 {
					r.addCharges(r.newApp().Job("charge", nil, &ackafter.JobConfig[charge]{AddOnly: true}), charge{Shop: "a", ID: id})
					must(r.db.ExecContext(r.Context(), `update inbox_outbox set message_id = '`+messageID+`'`))
				}
				app := r.newApp()
				app.Job("charge", noteCharge, cfg)
				stop := r.start(app)
				r.awaitJobs()
				stop()
			}
		}
		deliver("deploy", nil, cfg)
		deliver("rollback", cfg, nil)
		r.wantBookings("/deploy a/rollback")
	})
}

// The dead letter was added without a tenant, by a release whose job had no key.
func TestADeadJobTakesTheTenantOfItsFirstKey(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		app := r.newApp()
		old := app.Job("charge", func(context.Context, *sql.Tx, *inbox.Message, charge) error {
			return inbox.Permanent(errors.New("no way"))
		}, nil)
		stop := r.start(app)
		r.addCharges(old, charge{Shop: "a", ID: "1"}, charge{Shop: "a", ID: "2"})
		r.eventually("the dead letters", func() bool { return r.count("inbox_parked where state = 'dead'") == 2 })
		stop()

		cfg := byShopAndID()
		cfg.Inbox = &inbox.Config{PreviousKey: outbox.KeyFunc()}
		app = r.newApp()
		job := app.Job("charge", noteCharge, cfg)
		r.start(app)
		r.addCharges(job, charge{Shop: "a", ID: "1"})
		r.awaitJobs()
		must(r.db.ExecContext(r.Context(), `update inbox_parked set state = 'retry', dead_at = null, attempts = 0`))
		r.eventually("the retries", func() bool { return r.count("inbox_parked") == 0 })
		r.addCharges(job, charge{Shop: "a", ID: "2"})
		r.awaitJobs()
		r.wantBookings("a/1 a/2")
	})
}

func TestAddingAKeyIsAKeyChange(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	release := func(cfg *ackafter.JobConfig[charge]) (*ackafter.App[*sql.Tx], *chargeJob) {
		app := r.newApp()
		return app, app.Job("charge", noteCharge, cfg)
	}
	app, old := release(nil)
	stop := r.start(app)
	r.addCharges(old, charge{ID: "1"})
	r.awaitJobs()
	stop()
	r.addCharges(old, charge{ID: "2"})

	app, _ = release(byID())
	r.fails(app, "PreviousKey")
	cfg := byID()
	cfg.Inbox = &inbox.Config{PreviousKey: outbox.KeyFunc()}
	app, job := release(cfg)
	stop = r.start(app)
	r.addCharges(job, charge{ID: "2"}, charge{ID: "3"})
	r.awaitJobs()
	stop()
	r.wantBookings("/1 /2 /3")

	cfg.Tenant = byShopAndID().Tenant
	app, _ = release(cfg)
	r.fails(app, "stored without a tenant", "JobConfig.Tenant")
}

func TestRunReportsTheMistakesOfKeyedJobs(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	app.Job("window", noteCharge, &ackafter.JobConfig[charge]{Key: keyfunc.JSON("ID")})
	app.Job("both", noteCharge, &ackafter.JobConfig[charge]{Retention: time.Hour, Inbox: &inbox.Config{Retention: time.Hour}})
	app.Job("tenant", noteCharge, &ackafter.JobConfig[charge]{Tenant: byShopAndID().Tenant})
	app.Job("key", nil, &ackafter.JobConfig[charge]{Key: keyfunc.JSON(), AddOnly: true})
	app.Job("back", ackafter.TakeBack("no spaces", nil, noteCharge), nil)
	r.fails(app, `"window": config: Retention`, "set only one", "Tenant: needs a Key", `"key": config: Key`, `"back": inbox: handler`)
}

// erase returns the counts of an erasure, which must be those of its dry run.
func (r *rig) erase(request driver.EraseRequest) driver.Erased {
	r.Helper()
	admin := must(operations.New(r.store, r.db, nil))
	request.Limit, request.Note = 2, "erased"
	counted := must(admin.CountErasable(r.Context(), request))
	erased := must(admin.EraseAll(r.Context(), request, nil))
	if counted.Results != erased.Results || counted.Parked != erased.Parked || counted.Outbox != erased.Outbox || erased.Left {
		r.Errorf("counted %+v, but erased %+v", counted, erased)
	}
	return erased
}

func TestForgetErasesJobsByTheirKeyAndTheirCause(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		app := r.newApp()
		keyed, plain := app.Job("keyed", noteCharge, byID()), app.Job("plain", noteCharge, nil)
		_, orders := queueOf("orders", "A", "B")
		app.Consume("orders", orders, eventID, func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
			id := m.MessageKey
			return errors.Join(plain.Add(ctx, tx, charge{Text: "hopeless"}), keyed.After(ctx, tx, "", id, time.Hour, charge{ID: id + "-timer"}),
				keyed.Add(ctx, tx, charge{ID: id + "-1"}, charge{ID: id + "-2"}, charge{ID: id + "-3"}, charge{ID: id + "-dead", Text: "hopeless"}))
		}, nil)
		stop := r.start(app)
		r.eventually("the jobs", func() bool {
			return r.count("bookings") == 6 && r.count("inbox_parked") == 4 && r.count("inbox_outbox") == 0
		})
		stop()
		// Release 0.9.0 has stored the cause of a parked job only in its headers.
		must(r.db.ExecContext(r.Context(), `update inbox_parked set cause_consumer = null, cause_key = null where consumer = 'plain'`))
		// Its dead letters stay when a consumer with another key takes the name.
		must(r.admin().RetireConsumer(r.Context(), "plain"))
		app = r.newApp()
		_, successor := queueOf("successor", "C")
		app.Consume("plain", successor, eventID, func(context.Context, *sql.Tx, *inbox.Message) error { return nil },
			&inbox.Config{ReplacesKey: outbox.KeyFunc().Definition(), Changes: inbox.Changes{Keys: true}})
		stop = r.start(app)
		r.eventually("the successor", func() bool { return r.count("inbox where consumer = 'plain'") == 1 })
		stop()

		if got := r.erase(driver.EraseRequest{MessageKey: "A", Consumer: "keyed"}); got != (driver.Erased{}) {
			r.Errorf("the key of another consumer has erased %+v", got)
		}
		if got := r.erase(driver.EraseRequest{MessageKey: "A"}); got.Results != 3 || got.Parked != 2 || got.Outbox != 1 {
			r.Errorf("the cause has erased %+v", got)
		}
		if r.erase(driver.EraseRequest{MessageKey: "B-1"}).Results != 1 || r.erase(driver.EraseRequest{MessageKey: "B-timer", Consumer: "keyed"}).Outbox != 1 {
			r.Error("a job's own key has not erased it")
		}
		for from, want := range map[string]int{
			"inbox where consumer = 'keyed'": 6, "inbox where job_args is not null": 2, "inbox where cause_consumer = 'orders' and cause_key = 'B'": 2,
			"inbox where cause_key = 'A'": 0, "inbox_parked where body is not null": 2, "inbox_parked where cause_key = 'A'": 0, "inbox_scheduled": 0,
		} {
			if got := r.count(from); got != want {
				r.Errorf("%d rows in %s, want %d", got, from, want)
			}
		}

		// Another cause adds the erased dead letter again, to a fixed handler.
		app = r.newApp()
		keyed = app.Job("keyed", func(ctx context.Context, tx *sql.Tx, m *inbox.Message, c charge) error { return note(ctx, tx, m, c.ID) }, byID())
		r.start(app)
		r.addCharges(keyed, charge{ID: "A-dead", Text: "hopeless"})
		r.eventually("the job", func() bool { return r.count("inbox_outbox") == 0 })
		r.wantBookings("/A-1 /A-2 /A-3 /A-dead /B-1 /B-2 /B-3")
	})
}

func TestAKeyedPipelineJobKeepsItsArgumentsAfterARetry(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		app := r.newApp()
		var failed atomic.Bool
		job := app.PipelineJob("steps", func(context.Context, *pipeline.Run[*sql.Tx], *inbox.Message, charge) error {
			if !failed.Swap(true) {
				return errors.New("once")
			}
			return nil
		}, &ackafter.JobConfig[charge]{Key: keyfunc.JSON("ID"), Retention: -1, Inbox: &inbox.Config{Parking: inbox.Parking{Hold: time.Nanosecond}}})
		_, orders := queueOf("orders", "A")
		app.Consume("orders", orders, eventID, func(ctx context.Context, tx *sql.Tx, _ *inbox.Message) error {
			return job.Add(ctx, tx, charge{ID: "1"})
		}, nil)
		r.start(app)
		r.eventually("the job", func() bool {
			return r.count("inbox where job_args is not null and cause_key = 'A' and status = 'done'") == 1
		})
	})
}

func TestThePathOfAJobsCauseStaysInTheService(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	events := app.Destination("events", brokerIsDown)
	job := app.Job("forward", func(ctx context.Context, tx *sql.Tx, m *inbox.Message, _ string) error {
		return events.Add(ctx, tx, outbox.Message{Headers: m.Headers})
	}, nil)
	api := app.Idempotent("api", ackafter.SharedKeys, func(w http.ResponseWriter, request *http.Request, tx *sql.Tx) {
		must(0, job.Add(request.Context(), tx, ""))
		w.WriteHeader(http.StatusAccepted)
	}, nil)
	r.start(app)
	r.wantStatus(r.post(api, "/invitations/TOKEN", ""), http.StatusAccepted)
	r.eventually("the message", func() bool { return r.count("inbox_outbox where destination = 'events'") == 1 })
	if r.count("inbox_outbox where destination = 'events' and instr(headers, cast('TOKEN' as blob)) > 0") > 0 {
		t.Error("the message has the path")
	}
}
