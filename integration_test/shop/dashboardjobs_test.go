package shop_test

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"time"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxotel"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/keyfunc"
)

// startJobs runs a second service on the rig's database. For each order it sets two timers, and adds a job that fails.
func (r *dashboardRig) startJobs(metrics sdkmetric.Reader, orders ...string) {
	t := r.t
	app := kit.OrFatal(ackafter.New(kit.OrFatal(inboxsql.New(r.db))(t), &ackafter.Config{
		Logger: slog.New(slog.DiscardHandler), Telemetry: &inboxotel.Config{MeterProvider: sdkmetric.NewMeterProvider(sdkmetric.WithReader(metrics))},
	}))(t)
	book := func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, what string) error {
		_, err := tx.ExecContext(ctx, insertBooked, what)
		return err
	}
	expiry, survey := app.Job("expiry", book, nil), app.Job("survey", book, nil)
	reminder := app.Job("reminder", func(context.Context, *sql.Tx, *inbox.Message, string) error {
		return inbox.Permanent(errors.New("the mailbox is full"))
	}, nil)
	app.Cron("report", "0 6 1 1 *", time.UTC, func(context.Context, *sql.Tx, time.Time) error { return nil }, nil)
	queue := memory.New("checkouts", nil)
	for _, order := range orders {
		queue.Publish(orderEvent(order, "placed"))
	}
	open := func(context.Context) (broker.Source, error) { return queue.Source(), nil }
	app.Consume("checkout", open, keyfunc.Header("order", "event"), func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		header, _ := m.Headers.Get("order")
		order := string(header)
		return errors.Join(expiry.After(ctx, tx, "", order, 24*time.Hour, "expiry "+order), survey.After(ctx, tx, "", order, 72*time.Hour, "survey "+order),
			reminder.Add(ctx, tx, order))
	}, nil)
	ended := make(chan error, 1)
	go func() { ended <- app.Run(t.Context()) }()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	kit.Eventually(t, time.Minute, "the jobs have started, and the reminders have failed", func() bool {
		return r.rows("inbox_parked") == len(orders) && r.rows("inbox_bindings where name like 'job:%'") >= 4 && r.rows("inbox_schedules") == 2
	})
}

// overdueSeconds returns the highest value of the gauge of overdue schedules.
func overdueSeconds(t *testing.T, metrics sdkmetric.Reader) (most float64) {
	var all metricdata.ResourceMetrics
	if err := metrics.Collect(t.Context(), &all); err != nil {
		t.Fatal(err)
	}
	for _, scope := range all.ScopeMetrics {
		if i := slices.IndexFunc(scope.Metrics, func(m metricdata.Metrics) bool { return m.Name == "ackafter.schedule.overdue" }); i >= 0 {
			for _, point := range scope.Metrics[i].Data.(metricdata.Gauge[float64]).DataPoints {
				most = max(most, point.Value)
			}
		}
	}
	return most
}

// supportJobs finds a timer and a failed job from an order's number, cancels one timer, and runs another at once.
func supportJobs(o *operator) {
	o.rig.deliver(orderEvent("5001", "paid"))
	// No process has this schedule any more.
	o.rig.exec(`insert into inbox_schedules (name, versions, started_at, next_slot) values ('cleanup', '[{"expression":"@daily","zone":"UTC"}]', '2020-01-01', '2020-01-02')`)
	metrics := sdkmetric.NewManualReader()
	o.rig.startJobs(metrics, "5001", "5007")
	kit.Eventually(o.t, time.Minute, "the gauge shows the overdue schedule", func() bool { return overdueSeconds(o.t, metrics) > 60 })
	o.open("").shows("Jobs", "reminder", "Schedules", "0 6 1 1 *", "cleanup overdue").lacks("job:expiry")

	o.fill("input[name=q]", "5007")
	o.pressEnter().shows("5007|placed", "the mailbox is full", "dead letter", "expiry", "survey").lacks("5001|placed")
	o.click("td a.button", "Cancel").shows("Cancel timer 5007?", "expiry")
	o.fill("input[name=note]", "paid by phone")
	o.click("main button", "Cancel the timer").titled("5007|placed").shows("Canceled the timer.", "Timer canceled by ada", "Job reminder: dead letter").lacks("Job expiry")
	o.rig.wantAction("timer cancel", 1)

	o.click("a.button", "Run now").shows("Run timer 5007 now?", "survey")
	o.click("main button", "Run now").shows("The timer is due now.", "Timer run early by ada")
	kit.Eventually(o.t, time.Minute, "the survey runs", func() bool { return o.rig.rows("booked where message_key = 'survey 5007'") == 1 })
	o.rig.wantRows("booked", 2)
	o.click("nav a", "Timers").shows("5001").lacks("5007|placed")

	o.resize(360)
	o.open("?view=search&q=5001").shows("the mailbox is full")
	o.open("").shows("Schedules")
	o.open("?view=messages&consumer=reminder")
	o.click("main button", "Retry selected").shows("Select at least one message.", "Dead letters of reminder")
}
