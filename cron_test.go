package ackafter_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/apptest"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
)

// yearly has few slots, so none becomes due during a test. A test instead lets the schedule start years ago.
const yearly = "0 6 1 1 *"

// slotLog is the handler of a schedule. It books the year of each slot, and remembers their order.
type slotLog struct {
	mu    sync.Mutex
	years []int
	fails int // a year
}

func (l *slotLog) handle(ctx context.Context, tx *sql.Tx, slot time.Time) error {
	if slot.Year() == l.fails {
		return inbox.Permanent(errors.New("no way"))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.years) == 0 || l.years[len(l.years)-1] != slot.Year() { // An attempt may be repeated.
		l.years = append(l.years, slot.Year())
	}
	_, err := tx.ExecContext(ctx, fmt.Sprintf(`insert into bookings values ('%s')`, slot.Format("2006T15Z07")))
	return err
}

// startCron returns when the schedule "report" has started, and its consumer has reported that.
func (r *rig) startCron(expression string, l *slotLog, cfg ackafter.CronConfig) (stop func()) {
	r.Helper()
	app := r.newApp()
	cfg.Inbox = &inbox.Config{Worker: rand.Text()}
	app.Cron("report", expression, must(time.LoadLocation("Europe/Berlin")), l.handle, &cfg)
	stop = r.start(app)
	r.eventually("the start", func() bool { return r.count("inbox_instances where worker = '"+cfg.Inbox.Worker+"'") > 0 })
	return stop
}

// stoppedSince makes the schedule look as if its first start and its last process had been in June of a year.
func (r *rig) stoppedSince(year int) {
	june := time.Date(year, time.June, 1, 0, 0, 0, 0, time.UTC)
	query := `update inbox_schedules set last_slot = null, started_at = %[1]s, next_slot = %[1]s`
	if _, err := r.db.ExecContext(r.Context(), fmt.Sprintf(query, fmt.Sprint(june.UnixMicro()))); err != nil { // PostgreSQL has a type for times.
		must(r.db.ExecContext(r.Context(), fmt.Sprintf(query, "'"+june.Format(time.RFC3339)+"'")))
	}
}

func (r *rig) schedule() driver.Schedule {
	all, _, err := r.store.Schedules().List(r.Context())
	return must(all, err)[0]
}

// lastYear returns the year of the last slot that has passed.
func (r *rig) lastYear() int { return r.schedule().NextSlot.Year() - 1 }

func TestEachSlotRunsOnceAndInOrder(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		var l slotLog
		r.startCron(yearly, &l, ackafter.CronConfig{})()
		if r.count("inbox_outbox")+r.count("inbox") > 0 {
			r.Fatal("the first start has made a slot")
		}
		last := r.lastYear()
		l.fails = last - 2
		r.stoppedSince(last - 4)
		var starting sync.WaitGroup
		for range 3 {
			starting.Go(func() { r.startCron(yearly, &l, ackafter.CronConfig{}) })
		}
		starting.Wait()
		r.awaitJobs()
		r.wantBookings(fmt.Sprintf("%dT06+01 %dT06+01 %dT06+01", last-3, last-1, last))
		if got, want := fmt.Sprint(l.years), fmt.Sprint([]int{last - 3, last - 1, last}); got != want {
			r.Errorf("the order is %s, want %s", got, want)
		}
		if dead := fmt.Sprintf("inbox_parked where message_key = '%d-01-01T05:00:00Z' and duplicates = 0", l.fails); r.count(dead) != 1 {
			r.Error("the failed slot is no dead letter")
		}
	})
}

func TestLatestOnlySkipsTheSlotsOfAStopAndAPause(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		var l slotLog
		r.startCron(yearly, &l, ackafter.CronConfig{})()
		last := r.lastYear()
		admin := must(operations.New(r.store, r.db, nil))
		must(admin.Pause(r.Context(), "report", 0, ""))
		r.stoppedSince(last - 3)
		r.startCron(yearly, &l, ackafter.CronConfig{})()
		if waiting := r.count("inbox_outbox"); waiting != 3 {
			r.Fatalf("%d slots wait in the pause", waiting)
		}
		must(admin.Resume(r.Context(), "report"))
		r.stoppedSince(last - 2)
		r.startCron(yearly, &l, ackafter.CronConfig{LatestOnly: true})
		r.awaitJobs()
		r.wantBookings(fmt.Sprintf("%dT06+01", last))
	})
}

func TestLatestOnlySkipsTheSlotsBehindAFailingOne(t *testing.T) {
	t.Parallel()
	db, store := apptest.SQLite(t, `create table runs (hour integer)`)
	var first time.Time
	var isDown atomic.Bool
	refresh := func(ctx context.Context, tx *sql.Tx, slot time.Time) error {
		if isDown.Load() {
			return inbox.RetryAfter(errors.New("down"), 3*time.Hour+time.Minute)
		}
		_, err := tx.ExecContext(ctx, `insert into runs values ($1)`, int(slot.Sub(first).Hours()))
		return err
	}
	var takenBack atomic.Int32
	takeBack := func(context.Context, *sql.Tx, time.Time) error {
		takenBack.Add(1)
		return nil
	}
	first = time.Now().Add(2 * time.Hour).Truncate(time.Hour)
	h := apptest.New(t, store, func(app *ackafter.App[*sql.Tx], _ *http.ServeMux) error {
		app.Cron("refresh", "@hourly", time.UTC, ackafter.CronTakeBack("stale", takeBack, refresh), &ackafter.CronConfig{From: first, LatestOnly: true})
		return nil
	})
	isDown.Store(true)
	h.Advance(first.Sub(h.Now()) + time.Second)
	isDown.Store(false)
	h.Advance(3*time.Hour + 50*time.Minute)
	const runs = `select group_concat(hour, ' ' order by rowid) from runs`
	wantRow(t, db, runs, "0 3")

	h.Repair("refresh", apptest.Repair{TakeBack: "stale", Keys: []string{first.UTC().Format(time.RFC3339), first.Add(time.Hour).UTC().Format(time.RFC3339)}})
	wantRow(t, db, runs, "0 3 0 1")
	if n := takenBack.Load(); n != 1 {
		t.Errorf("%d take-backs, but only one of the repaired slots had run", n)
	}
}

func TestAChangedScheduleNeedsATime(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		var l slotLog
		r.startCron(yearly, &l, ackafter.CronConfig{})()
		last := r.lastYear()
		for expression, zone := range map[string]string{"0 7 1 1 *": "Europe/Berlin", yearly: "UTC"} {
			app := r.newApp()
			app.Cron("report", expression, must(time.LoadLocation(zone)), l.handle, nil)
			r.fails(app, `schedule "report"`, "CronConfig.From to time.Date(")
		}
		r.stoppedSince(last - 2)
		r.startCron("0 7 1 1 *", &l, ackafter.CronConfig{From: time.Date(last-1, time.June, 1, 0, 0, 0, 0, time.UTC)})
		r.startCron(yearly, &l, ackafter.CronConfig{})
		r.awaitJobs()
		r.wantBookings(fmt.Sprintf("%dT06+01 %dT07+01", last-1, last))
		r.has(r.logged(), "this process follows that change")
	})
}

// The key of a slot is all that a repair can run it from.
func TestASlotCannotBeUndone(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		var l slotLog
		r.startCron(yearly, &l, ackafter.CronConfig{})()
		r.stoppedSince(r.lastYear() - 1)
		r.startCron(yearly, &l, ackafter.CronConfig{})
		r.awaitJobs()
		slot := r.schedule().LastSlot.UTC().Format(time.RFC3339)
		_, err := r.admin().Undo(r.Context(), inboxadmin.UndoRequest{Consumer: "report", MessageKeys: []string{slot}})
		if err == nil || !strings.Contains(err.Error(), "ackafter repair") {
			r.Errorf("Undo returned %v, want an error that names the repair", err)
		}
		if r.count("inbox where message_key = '"+slot+"'") != 1 {
			r.Error("the slot's key is gone")
		}
	})
}

func TestOnlyRetireEndsASchedule(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		var l slotLog
		r.startCron(yearly, &l, ackafter.CronConfig{})()
		r.stoppedSince(r.lastYear() - 1)
		stop := r.startCron(yearly, &l, ackafter.CronConfig{})
		r.awaitJobs()
		stop()
		before := r.schedule()
		if r.erase(driver.EraseRequest{MessageKey: before.LastSlot.UTC().Format(time.RFC3339), Keys: true}).Keys != 1 {
			r.Error("the slot's time is not its key")
		}
		r.startCron(yearly, &l, ackafter.CronConfig{})()
		if after := r.schedule(); !after.NextSlot.Equal(before.NextSlot) || r.count("bookings")+r.count("inbox_outbox") != 1 {
			r.Errorf("the schedule was %+v, and is %+v", before, after)
		}
		must(must(operations.New(r.store, r.db, nil)).RetireConsumer(r.Context(), "report"))
		if r.count("inbox_schedules") != 0 {
			r.Error("the schedule is left")
		}
	})
}

func TestARejectedStartStoresNoSchedule(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	app := r.newApp()
	job := app.Job("report", note, nil)
	stop := r.start(app)
	r.add(job, "job")
	r.awaitJobs()
	stop()
	app = r.newApp()
	app.Cron("report", yearly, time.UTC, new(slotLog).handle, nil)
	r.fails(app, "cron_slot")
	if r.count("inbox_schedules") != 0 {
		t.Error("the schedule is stored")
	}
}

func TestRunReportsTheMistakesOfSchedules(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	handle := new(slotLog).handle
	for expression, cause := range map[string]string{
		"": "five fields", "0 0 6 * * *": "five fields", "61 * * * *": "invalid minute", "0 6 30 2 *": "matches no day", "@every 1h": "not an interval",
		"CRON_TZ=UTC 0 6 * * *": "must not name a zone", "@reboot": "five fields",
	} {
		app := r.newApp()
		app.Cron("report", expression, time.UTC, handle, nil)
		r.fails(app, cause)
	}
	app := r.newApp()
	app.Cron("nil", yearly, nil, handle, nil)
	app.Cron("local", yearly, time.Local, handle, nil)
	app.Cron("fixed", yearly, time.FixedZone("CET", 3600), handle, nil)
	app.Cron("unknown", yearly, time.FixedZone("+1", 3600), handle, nil)
	app.Cron("handler", yearly, time.UTC, nil, nil)
	app.Cron("blocks", yearly, time.UTC, handle, &ackafter.CronConfig{Inbox: &inbox.Config{Parking: inbox.Parking{OnDead: inbox.DeadBlock}}})
	r.fails(app, `"nil": zone`, `"local": zone`, `"fixed": zone: differs`, "time/tzdata", `"handler": handler`, "pass a dead one")
}
