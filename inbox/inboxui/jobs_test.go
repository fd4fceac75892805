package inboxui_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxui"
	"github.com/ackafter/ackafter/keyfunc"
)

type orderJob struct{ Order, Card string }

var distant = time.Date(2200, time.January, 2, 3, 4, 5, 6000, time.UTC)

// withJobs is a shop whose handler adds jobs for each order.
type withJobs struct {
	*shop
	expiry, archive *ackafter.Job[*sql.Tx, orderJob]
}

// addJobs handles the order 5007, and stops the service when its jobs have settled: "reminder" is dead, "invoice" has run,
// "expiry" is a timer, and no process has "archive".
func (s *shop) addJobs(t *testing.T) withJobs {
	app, err := ackafter.New(s.store, &ackafter.Config{Logger: quiet})
	noError(t, err)
	succeed := func(context.Context, *sql.Tx, *inbox.Message, orderJob) error { return nil }
	keyed := func(addOnly bool) *ackafter.JobConfig[orderJob] {
		return &ackafter.JobConfig[orderJob]{Key: keyfunc.JSON("Order"), Retention: time.Hour, AddOnly: addOnly}
	}
	j := withJobs{s, app.Job("expiry", succeed, nil), app.Job("archive", succeed, keyed(true))}
	invoice := app.Job("invoice", succeed, keyed(false))
	reminder := app.Job("reminder", func(context.Context, *sql.Tx, *inbox.Message, orderJob) error {
		return inbox.Permanent(errors.New("no address"))
	}, nil)
	app.Cron("report", "0 6 1 1 *", time.UTC, func(context.Context, *sql.Tx, time.Time) error { return nil }, nil)
	queue := memory.New("orders", nil)
	queue.Publish(event("5007", "placed"))
	app.Consume("orders", func(context.Context) (broker.Source, error) { return queue.Source(), nil }, keyfunc.JSON("order", "event"), func(ctx context.Context, tx *sql.Tx, _ *inbox.Message) error {
		return errors.Join(j.expiry.At(ctx, tx, "", "E1", distant, orderJob{Card: "secret"}), reminder.After(ctx, tx, "", "R1", 0, orderJob{Card: "secret"}),
			invoice.After(ctx, tx, "", "I1", 0, orderJob{Order: "inv-7"}), j.archive.Add(ctx, tx, orderJob{Order: "arc-7"}))
	}, nil)
	ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
	ended := make(chan error, 1)
	go func() { ended <- app.Run(ctx) }()
	defer func() {
		stop()
		noError(t, <-ended)
	}()
	const settled = `select (select count(*) from inbox_parked) + (select count(*) from inbox where consumer = 'invoice') + (select count(*) from inbox_schedules)
+ (select count(*) from inbox_bindings where kind = 'queue' and name like 'job:%') - (select count(*) from inbox_outbox where destination <> 'job:archive')`
	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()
	for n := 0; n != 7; <-ticker.C {
		noError(t, s.db.QueryRowContext(ctx, settled).Scan(&n))
	}
	return j
}

func (j withJobs) setTimer(t *testing.T, tenant string, at time.Time, ids ...string) {
	tx, err := j.db.BeginTx(t.Context(), nil)
	noError(t, err)
	for _, id := range ids {
		noError(t, j.expiry.At(t.Context(), tx, tenant, id, at, orderJob{}))
	}
	noError(t, tx.Commit())
}

func (s *shop) exec(t *testing.T, statement string) {
	t.Helper()
	_, err := s.db.ExecContext(t.Context(), statement)
	noError(t, err)
}

func TestJobsAndTimers(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *shop) {
		j := s.addJobs(t)
		v := s.open(t, inboxui.Config{AllowActions: true, Timeout: time.Minute})
		findJobs(t, j, v)
		showOverview(t, j, v)
		changeTimers(t, j, v)
	})
}

func findJobs(t *testing.T, j withJobs, v *visitor) {
	const due = "2200-01-02 03:04:05 UTC"
	v.get("?view=search&q=5007").shows(ok, "5007|placed", "Jobs and timers", "reminder", "no address", "R1 dead letter", "archive arc-7 – due", "expiry E1 timer "+due, "invoice inv-7 I1 done").
		lacks("secret").click("5007|placed").shows(ok, "Job reminder: dead letter", "no address", "Job expiry: timer "+due).shows(ok, "Job invoice: done").lacks("secret", "Jobs and timers")
	for text, job := range map[string]string{"E1": "expiry", "R1": "reminder", "I1": "invoice", "arc-7": "archive"} {
		v.get("?view=search&q="+text).shows(ok, job, "5007|placed in orders").lacks("No key begins")
		v.get("?view=key&key="+text).shows(ok, job, "5007|placed in orders")
		v.get("?view=search&tenant=acme&q="+text).shows(ok, "No key begins")
	}
	v.get("?view=search&q=500").shows(ok, "5007|placed", "no address")
	v.get("?view=search&q=E").shows(ok, "No key begins")
	v.get("?view=search&q=5007&consumer=expiry").shows(ok, "E1").lacks("R1", "I1", "arc-7")
	v.get("?view=search&q=5007&consumer=orders").shows(ok, "R1", "arc-7", "E1", "I1")
	j.exec(t, `update inbox_parked set cause_consumer = null, cause_key = null`) // as in a row of release 0.9.0
	v.get("?view=search&q=5007").shows(ok, "no address")
	v.get("?view=search&q=5008").lacks("no address")
}

func showOverview(t *testing.T, j withJobs, v *visitor) {
	v.get("").shows(ok, "orders", "Jobs", "reminder", "expiry", "0 1 0 0 0", "archive no heartbeat – 0 1", "Schedules", "report 0 6 1 1 * in UTC –", "-01-01 06:00:00 UTC").
		lacks("<h2><bdi>expiry", ">job:expiry<", "overdue</span>").click("expiry").shows(ok, "Keys to purge", "Jobs", "expiry").lacks("reminder</bdi>")
	j.exec(t, `update inbox_schedules
set versions = '[{"expression":"0 6 1 1 *","zone":"UTC"},{"expression":"0 7 1 1 *","zone":"Europe/Berlin","from":"2200-01-01T00:00:00Z"}]'`)
	v.get("").shows(ok, "Schedules", "From 2200-01-01 00:00:00 UTC: 0 7 1 1 * in Europe/Berlin")
}

func changeTimers(t *testing.T, j withJobs, v *visitor) {
	form := v.get("?view=timers").click("Cancel…").shows(ok, "Cancel timer E1?")
	form.submit().shows(http.StatusBadRequest, "Say why", "Cancel timer E1?")
	form.submit("note", "paid by phone").shows(ok, "Canceled the timer", "5007|placed", "Timer canceled by ann", "paid by phone", "timer E1").lacks("Job expiry")
	form.submit("note", "again").shows(http.StatusNotFound, "no such timer")

	j.setTimer(t, "acme", distant, "E2")
	form = v.get("?view=search&q=E2").click("Cancel…")
	j.setTimer(t, "acme", distant.Add(time.Hour), "E2")
	form.submit("note", "outdated").shows(http.StatusNotFound, "set to another time: 2200-01-02 04:04:05")
	form = v.get("?view=search&q=E2").click("Cancel…")
	v.get("?view=search&q=E2").click("Run now…").submit().shows(ok, "The timer is due now", "E2 due").lacks("Cancel…")
	form.submit("note", "too late").shows(http.StatusConflict, "The timer was already due").lacks("inboxadmin")
	v.get("?view=key&key=E2").shows(ok, "Timer run early by ann")
	j.wantCount(t, 2, "inbox_actions")

	j.exec(t, `delete from inbox_scheduled`) // The job has run.
	v.get("?view=timer&action=cancel&job=expiry&tenant=acme&timer=E2&due=1").shows(http.StatusConflict, "already due")
	v.send(http.MethodPost, "?view=outbox-confirm&action=discard&state=scheduled&id=2", map[string][]string{"note": {"late"}}).shows(ok, "already due").lacks("notice good")

	var ids []string
	for i := range 51 {
		ids = append(ids, fmt.Sprint("P", i))
	}
	j.setTimer(t, "", distant, ids...)
	v.get("?view=timers&job=expiry").shows(ok, "P0 ", "P49").lacks("P50").click("Next page").shows(ok, "P50").lacks("P49")
	v.get("?view=timers&timer=P5").shows(ok, "P5 timer").lacks("P50")
}

// addTimer sets the timer T1 of the job "expiry".
func (s *shop) addTimer(t *testing.T) {
	app, err := ackafter.New(s.store, &ackafter.Config{Logger: quiet})
	noError(t, err)
	withJobs{s, app.Job[orderJob]("expiry", nil, &ackafter.JobConfig[orderJob]{AddOnly: true}), nil}.setTimer(t, "", distant, "T1")
}
