package ackafter_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/apptest"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// docs/jobs.md and docs/schedules.md quote this file.

const billingTables = `create table invoices (customer text, month text); create table reversals (customer text); create table refreshes (slot integer)`

type Turn struct{ Customer, Month string }

func (b *billing) bill(ctx context.Context, tx *sql.Tx, m *inbox.Message, t Turn) error {
	_, err := tx.ExecContext(ctx, `insert into invoices values ($1, $2)`, t.Customer, t.Month)
	return err
}

func (b *billing) unbill(ctx context.Context, tx *sql.Tx, _ *inbox.Message, t Turn) error {
	_, err := tx.ExecContext(ctx, `delete from invoices where customer = $1 and month = $2`, t.Customer, t.Month)
	must(tx.ExecContext(ctx, `insert into reversals values ($1)`, t.Customer))
	return err
}

type billing struct {
	invoice *ackafter.Job[*sql.Tx, Turn]
}

func (b *billing) customers(context.Context, *sql.Tx) ([]string, error) {
	return []string{"ann", "bob"}, nil
}

func (b *billing) addInvoices(ctx context.Context, tx *sql.Tx, slot time.Time) error {
	customers, err := b.customers(ctx, tx)
	if err != nil {
		return err
	}
	var turns []Turn
	for _, customer := range customers {
		turns = append(turns, Turn{customer, slot.AddDate(0, -1, 0).Format("2006-01")})
	}
	return b.invoice.Add(ctx, tx, turns...)
}

func (b *billing) refresh(ctx context.Context, tx *sql.Tx, slot time.Time) error {
	if !ackafter.Now(ctx).Equal(slot) {
		return inbox.Permanent(errors.New("the clock is not at the slot"))
	}
	_, err := tx.ExecContext(ctx, `insert into refreshes values ($1)`, slot.Unix())
	return err
}

func (b *billing) wire(app *ackafter.App[*sql.Tx], _ *http.ServeMux) error {
	b.invoice = app.Job("invoice", b.bill, &ackafter.JobConfig[Turn]{
		Key:       keyfunc.JSON("Customer", "Month"),
		Retention: 400 * 24 * time.Hour,
	})
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		return err
	}
	app.Cron("invoices", "0 6 1 * *", berlin, b.addInvoices, nil)
	return nil
}

// wireLater is a release with a take-back and a changed schedule.
func (b *billing) wireLater(app *ackafter.App[*sql.Tx], _ *http.ServeMux) error {
	bill := ackafter.TakeBack("wrong-rate", b.unbill, b.bill)
	b.invoice = app.Job("invoice", bill, &ackafter.JobConfig[Turn]{Key: keyfunc.JSON("Customer", "Month"), Retention: -1})
	berlin, err := time.LoadLocation("Europe/Berlin")
	app.Cron("invoices", "0 7 1 * *", berlin, b.addInvoices, &ackafter.CronConfig{From: time.Date(2040, time.March, 1, 0, 0, 0, 0, berlin)})
	return err
}

func wantRow(t *testing.T, db *sql.DB, query string, want ...any) {
	t.Helper()
	var got string
	must(0, db.QueryRowContext(t.Context(), query).Scan(&got))
	if got != fmt.Sprint(want...) {
		t.Errorf("%s: got %q, want %q", query, got, fmt.Sprint(want...))
	}
}

// lateInMonth returns the 20th of the month that comes some months after the present one.
func lateInMonth(h *apptest.Harness, months int) time.Time {
	year, month, _ := h.Now().Add(48 * time.Hour).Date()
	return time.Date(year, month+time.Month(months), 20, 0, 0, 0, 0, time.UTC)
}

func TestGuideToSchedules(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "docs/schedules.md", "cronguide_test.go")
	db, store := apptest.SQLite(t, billingTables)
	var b billing
	h := apptest.New(t, store, b.wire)
	h.Advance(lateInMonth(h, 1).Sub(h.Now()))
	must(db.ExecContext(t.Context(), `delete from invoices`))
	billed := h.Now()
	h.Advance(lateInMonth(h, 2).Sub(h.Now()))
	const invoices = `select concat(count(*), ' ', count(distinct month), ' ', min(month)) from invoices`
	wantRow(t, db, invoices, "4 2 ", billed.Format("2006-01"))

	tx := must(db.BeginTx(t.Context(), nil))
	must(0, errors.Join(b.invoice.Add(t.Context(), tx, Turn{"ann", billed.Format("2006-01")}), tx.Commit()))
	h.Wait()
	wantRow(t, db, invoices, "4 2 ", billed.Format("2006-01"))
}

func TestGuideToALaterReleaseOfJobsAndSchedules(t *testing.T) {
	t.Parallel()
	db, store := apptest.SQLite(t, billingTables)
	h := apptest.New(t, store, new(billing).wireLater)
	h.Advance(time.Date(2040, time.March, 1, 6, 0, 0, 0, time.UTC).Sub(h.Now()))
	h.Repair("invoice", apptest.Repair{TakeBack: "wrong-rate", Keys: []string{"ann|2040-02"}})
	wantRow(t, db, `select group_concat(customer || month, ' ' order by customer) from invoices`, "ann2040-02 bob2040-02")
	wantRow(t, db, `select group_concat(customer) from reversals`, "ann")
}

func TestGuideToAFrequentSchedule(t *testing.T) {
	t.Parallel()
	db, store := apptest.SQLite(t, billingTables)
	var b billing
	h := apptest.New(t, store, func(app *ackafter.App[*sql.Tx], _ *http.ServeMux) error {
		app.Cron("refresh", "*/15 * * * *", time.UTC, b.refresh, &ackafter.CronConfig{LatestOnly: true})
		return nil
	})
	h.Advance(time.Hour)
	wantRow(t, db, `select concat(count(*), ' ', max(slot) - min(slot)) from refreshes where slot % 900 = 0`, "4 2700")
}
