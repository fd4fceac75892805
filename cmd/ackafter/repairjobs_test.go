package main

import (
	"context"
	"database/sql"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

type turn struct {
	Customer, Month string
	Units           int
}

// invoicing is a service whose keyed job "invoice" books the units of a turn at the rate of its release. Its keyed job "usage" adds
// such a job, whose units are the rate.
type invoicing struct {
	*ledger
	invoice, usage *ackafter.Job[*sql.Tx, turn]
	stop           func()
}

func onEachInvoicing(t *testing.T, test func(*testing.T, *invoicing)) {
	t.Helper()
	onEachDatabase(t, func(t *testing.T, term *terminal) { test(t, &invoicing{ledger: newLedger(term), stop: func() {}}) })
}

// deploy replaces the running release. takeBack is "" for a release without one.
func (s *invoicing) deploy(rate int, takeBack string) {
	s.t.Helper()
	s.stop()
	app, err := ackafter.New(s.store, &ackafter.Config{Logger: quiet(), Outbox: &outbox.Config{PollInterval: 50 * time.Millisecond}})
	noError(s.t, err)
	bill := func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, t turn) error {
		_, err := tx.ExecContext(ctx, s.rebind("insert into bookings values ($1, $2, 0, $3)"), t.Customer, t.Month, rate*t.Units)
		return err
	}
	if takeBack != "" {
		bill = ackafter.TakeBack(takeBack, func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, t turn) error {
			_, err := tx.ExecContext(ctx, s.rebind("delete from bookings where id = $1 and kind = $2"), t.Customer, t.Month)
			return err
		}, bill)
	}
	worker := "release-" + takeBack
	cfg := &ackafter.JobConfig[turn]{Key: keyfunc.JSON("Customer", "Month"), Retention: 400 * day, Inbox: &inbox.Config{Parking: oftenPolling.Parking, Worker: worker}}
	s.invoice = app.Job("invoice", bill, cfg)
	s.usage = app.Job("usage", ackafter.TakeBack("units", nil, func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, t turn) error {
		t.Units = rate
		return s.invoice.Add(ctx, tx, t)
	}), cfg)
	s.stop = s.launch(app)
	s.await("count(*) from inbox_instances where worker = '"+worker+"'", 2)
}

// add returns when the jobs have left the outbox.
func (s *invoicing) add(job *ackafter.Job[*sql.Tx, turn], turns ...turn) {
	s.t.Helper()
	tx, err := s.db.BeginTx(s.t.Context(), nil)
	noError(s.t, err)
	noError(s.t, job.Add(s.t.Context(), tx, turns...))
	noError(s.t, tx.Commit())
	s.await("count(*) from inbox_outbox", 0)
}

func (s *invoicing) wantInvoices(want ...string) {
	s.t.Helper()
	s.wantTexts("select concat(id, ' ', amount) from bookings", want...)
}

// repairAsDocumented runs the two commands of the guide for a period.
func (s *invoicing) repairAsDocumented(from, to string) (plan output) {
	s.t.Helper()
	page, err := os.ReadFile("../../docs/jobs.md")
	noError(s.t, err)
	commands := regexp.MustCompile(`(?m)^    ackafter (repair .*)$`).FindAllStringSubmatch(string(page), -1)
	plan = s.operate(words(strings.NewReplacer("2026-12-01T05:00Z", from, "2026-12-01T07:00Z", to).Replace(commands[0][1]))...)
	plan.expect(s.t, exitOK)
	s.operate(words(strings.Replace(commands[1][1], "5f0c9a2be1d3", plannedID(plan), 1))...).expect(s.t, exitOK)
	return plan
}

func TestRepairOfAKeyedJobNeedsNoSource(t *testing.T) {
	t.Parallel()
	onEachInvoicing(t, func(t *testing.T, s *invoicing) {
		s.deploy(100, "")
		s.add(s.invoice, turn{"early", "12", 1})
		from := nextMoment()
		s.add(s.invoice, turn{"ann", "12", 1}, turn{"bob", "12", 2}, turn{"erased", "12", 3})
		s.operate("forget", "erased|12", "--yes", "--note", "why").expect(t, exitOK)
		s.deploy(1, "wrong-rate")
		s.add(s.invoice, turn{"late", "12", 4})

		s.repairAsDocumented(from, nextMoment()).expect(t, exitOK, "to repair: 2 keys", "erased|12", "late|12")
		s.wantInvoices("early 100", "ann 1", "bob 2", "erased 300", "late 4")
		s.add(s.invoice, turn{"ann", "12", 1})
		s.wantRows(0, "true", "inbox_parked")
	})
}

// The last repair shows which arguments the key has kept.
func TestRepairOfAKeyedJobWithWrongArguments(t *testing.T) {
	t.Parallel()
	onEachInvoicing(t, func(t *testing.T, s *invoicing) {
		repairAnn := func(job, resend string, selection ...string) {
			t.Helper()
			o := s.operate(slices.Concat([]string{"repair", "plan", job, "--where", "json:Customer=ann"}, selection)...)
			o.expect(t, exitOK, "to repair: 1 key")
			(&repair{ledger: s.ledger, id: plannedID(o)}).mustRun(1, "--resend", resend)
			s.await("count(*) from inbox_outbox", 0)
		}
		s.deploy(10, "")
		s.add(s.usage, turn{Customer: "ann", Month: "12"}, turn{Customer: "bob", Month: "12"})
		s.deploy(3, "corrected")
		repairAnn("usage", "job:invoice", "--take-back", "units", "--handled-from", "1h", "--handled-to", nextMoment(), "--worker", "release-")
		s.wantInvoices("ann 100", "bob 100")
		repairAnn("invoice", "none", "--take-back", "corrected", "--conflicts")
		s.wantInvoices("ann 9", "bob 100")

		s.deploy(1, "wrong-rate")
		repairAnn("invoice", "none", "--take-back", "wrong-rate", "--handled-from", "1h", "--handled-to", nextMoment())
		s.wantInvoices("ann 3", "bob 100")
		s.wantRows(0, "state = 'dead'", "inbox_parked")
	})
}
