package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/pipeline"
)

const day = 24 * time.Hour

func TestRepairSendsOnlyWhatItIsTold(t *testing.T) {
	t.Parallel()
	onEachPayroll(t, func(t *testing.T, p *payroll) {
		p.sends(p.bills("100"), p.pays("100"))
		p.first("a", "b")
		p.sends(p.bills("1"), p.pays("1"))
		p.run().expect(t, exitFailure, "0 of 2 keys", "the handler uses invoices, job:payout", "--resend")
		p.run("--resend", "invoice").expect(t, exitFailure, `--resend "invoice"`, `"invoices" "job:payout"`)
		for _, flags := range [][]string{{"--resend", "none,invoices"}, {"--resend="}, {"--resend", "none", "--sent-nothing"}} {
			p.run(flags...).expect(t, exitUsage, "--resend")
		}
		p.wantDead()

		p.failFor("b")
		p.run("--resend", "invoices").expect(t, exitFailure, "1 of 2 keys", "before 0.10.0, or without ackafter")
		p.between.Store(nil)
		p.mustRun(2) // The list is stored.
		p.operate("repair", "status").expect(t, exitOK, "RESEND", "invoices")
		p.wantEffects("invoice 100", "invoice 100", "payout 100", "payout 100")
		p.wantDead("ledger conflict", "ledger conflict")
		p.wantRows(2, "error like '%do not discard it%--conflicts%'", "inbox_parked")

		o := p.operate("repair", "plan", "ledger", "--conflicts", "--take-back", "corrected")
		(&repair{ledger: p.ledger, id: plannedID(o)}).mustRun(2)
		p.wantEffects("invoice 100", "invoice 100", "reversal", "reversal", "invoice 1", "invoice 1", "payout 100", "payout 100")
		p.wantDead()
		p.operate("show", "a").expect(t, exitOK, `a repair has run the key again, with the take-back "fix"`)
	})
}

// The messages have no time, so the ids of their jobs are random.
func TestResentJobWithUnknownIDDoesNotRun(t *testing.T) {
	t.Parallel()
	onEachPayroll(t, func(t *testing.T, p *payroll) {
		p.sends(p.pays("1"))
		history := p.events("a", "b")
		for _, m := range history {
			m.Time = time.Unix(0, 0)
		}
		p.queue.Publish(history...)
		p.await("count(*) from effects", 2)
		p.plan(p.file(history...)).expect(t, exitOK)
		o := p.run("--resend", "payout")
		o.expect(t, exitOK)
		o.lacks(t, "WARNING")
		p.wantEffects("payout 1", "payout 1")
		p.wantDead("payout resent", "payout resent")
		p.operate("dead", "retry", "--all").expect(t, exitNotFound, "resent (look at them")
	})
}

func TestRepairThatAddsAMissedJob(t *testing.T) {
	t.Parallel()
	t.Run("resent", func(t *testing.T) {
		t.Parallel()
		p := startPayroll(onSQLite(t), false)
		p.sends(p.pays("b"), p.pays("c"))
		p.first("k")
		p.sends(p.pays("a"), p.pays("b"), p.pays("c"))
		p.mustRun(1, "--resend", "job:payout")
		p.wantEffects("payout b", "payout c")
		p.wantDead("payout conflict", "payout conflict", "payout resent")
	})
	t.Run("by the take-back", func(t *testing.T) {
		t.Parallel()
		p := startPayroll(onSQLite(t), false)
		p.sends(p.pays("b"), p.pays("c"))
		p.first("k")
		p.sends(p.pays("a"), p.pays("b"), p.pays("c"))
		p.takeBack.Store(new(p.pays("a")))
		p.mustRun(1, "--resend", "none")
		p.wantEffects("payout a", "payout b", "payout c")
		p.wantDead()
	})
}

// The receivers keep their keys for a shorter time than the sender.
func TestResendAfterTheReceiversWindow(t *testing.T) {
	t.Parallel()
	onEachPayroll(t, func(t *testing.T, p *payroll) {
		p.sends(p.bills("1"), p.pays("1"))
		p.first("a")
		p.exec("delete from inbox where consumer <> 'billing'")
		p.mustRun(1, "--resend", "invoices, payout")
		p.wantEffects("invoice 1", "payout 1")
		p.wantDead("ledger resent", "payout resent")
		p.operate("repair", "plan", "ledger", "--conflicts", "--take-back", "corrected").expect(t, exitNotFound, "1 key: its id is unknown here")

		// A retry holds for all attempts.
		var failures atomic.Int32
		p.afterPayout.Store(new(sending(func(context.Context, *sql.Tx, *inbox.Message) error {
			if failures.Add(1) == 1 {
				return errBug
			}
			return nil
		})))
		p.operate("dead", "retry", "--consumer", "payout", "--reason", "resent").expect(t, exitOK, "retried 1")
		p.wantEffects("invoice 1", "payout 1", "payout 1")
		p.wantDead("ledger resent")
	})
}

func TestResendDoesNotStopItsOriginal(t *testing.T) {
	t.Parallel()
	onEachPayroll(t, func(t *testing.T, p *payroll) {
		message := func(id, body string, isResent bool) *broker.Message {
			m := &broker.Message{Body: []byte(body), Headers: broker.Headers{{Name: outbox.HeaderID, Value: []byte(id)}}}
			if isResent {
				m.Headers = append(m.Headers, broker.Header{Name: "ackafter-resent", Value: []byte("true")},
					broker.Header{Name: "ackafter-repaired", Value: []byte("2026-12-30T09:00:00Z")})
			}
			return m
		}
		p.received.Publish(message("same", "1", true), message("same", "1", true), message("changed", "2", true), message("discarded", "3", true))
		p.wantEffects()
		p.operate("dead", "discard", p.texts("select id from inbox_parked where message_key = 'discarded'")[0], "--note", "why", "--yes").expect(t, exitOK)
		p.received.Publish(message("same", "1", false), message("changed", "20", false), message("discarded", "3", false))
		p.wantEffects("invoice 1", "invoice 20", "invoice 3")

		o := p.operate("repair", "plan", "ledger", "--conflicts", "--take-back", "corrected")
		o.expect(t, exitOK, "to repair: 1 key", "1 key: its original has arrived since")
		(&repair{ledger: p.ledger, id: plannedID(o)}).mustRun(1)
		p.operate("dead", "retry", "--reason", "resent").expect(t, exitOK, "retried 1")
		p.wantEffects("invoice 1", "invoice 20", "reversal", "invoice 2", "invoice 3")
		p.wantDead()
	})
}

// The job forwards the headers of its message.
func TestNothingInheritsTheResentMark(t *testing.T) {
	t.Parallel()
	p := startPayroll(onSQLite(t), false)
	p.first("a")
	p.sends(p.pays("missed"))
	p.afterPayout.Store(new(sending(func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		return p.invoices.Add(ctx, tx, outbox.Message{Headers: m.Headers, Body: []byte("paid")})
	})))
	p.mustRun(1, "--resend", "payout")
	p.wantEffects()
	p.operate("dead", "retry", "--reason", "resent").expect(t, exitOK)
	p.await("count(*) from effects", 2)
	p.wantEffects("payout missed", "invoice paid")
}

func TestRepairLeavesTimers(t *testing.T) {
	t.Parallel()
	onEachPayroll(t, func(t *testing.T, p *payroll) {
		cancel := func(want bool) sending {
			return func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
				canceled, err := p.payout.Cancel(ctx, tx, "", m.MessageKey)
				if canceled != want {
					t.Errorf("Cancel of %s has returned %v", m.MessageKey, canceled)
				}
				return err
			}
		}
		p.sends(p.setsTimer(3*day, "wrong"))
		p.first("waits", "canceled", "extended")
		p.transact("canceled", cancel(true))
		p.transact("extended", p.setsTimer(30*day, "extension"))
		const timers = "select concat(timer_id, ' ', message_id, ' ', due_at) from inbox_scheduled"
		before := p.texts(timers)

		p.sends(cancel(false), p.setsTimer(15*time.Minute, "fixed"))
		p.run().expect(t, exitFailure, "the handler uses job:payout")
		p.mustRun(3, "--resend", "payout")
		p.wantTexts(timers, before...)
		p.fireTimers()
		p.wantEffects("payout fixed", "payout extension")
	})
}

func TestTakeBackCannotLoseATimerThatTheHandlerSets(t *testing.T) {
	t.Parallel()
	p := startPayroll(onSQLite(t), false)
	cancel := func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
		_, err := p.payout.Cancel(ctx, tx, "", m.MessageKey)
		return err
	}
	p.sends(p.setsTimer(day, "wrong"))
	source := p.first("a")
	p.plan(source).expect(t, exitOK, "1 for job:payout. They KEEP their wrong content")
	p.sends(p.setsTimer(day, "fixed"))
	p.takeBack.Store(new(sending(cancel)))
	for _, list := range []string{"payout", "none"} {
		p.run("--resend", list).expect(t, exitFailure, `the take-back has canceled "a"`)
		p.wantRows(1, "true", "inbox_scheduled")
	}
	p.takeBack.Store(new(inTurn([]sending{cancel, p.setsTimer(2*day, "moved")})))
	p.mustRun(1)
	p.fireTimers()
	p.wantEffects("payout moved")
}

// During a rollback, release 0.9.0 has made a dead letter of a corrected job, because of its second id.
func TestResentJobThatTheLastReleaseHasRejected(t *testing.T) {
	t.Parallel()
	p := startPayroll(onSQLite(t), false)
	p.sends(p.pays("wrong"))
	p.first("a")
	id := p.value("select message_key from inbox where consumer = 'payout'")
	headers := broker.Headers{
		{Name: "ackafter-resent", Value: []byte("true")}, {Name: outbox.HeaderID, Value: []byte("resent")}, {Name: outbox.HeaderID, Value: []byte(id)},
	}
	at := p.moment(time.Now())
	p.insert("inbox_parked", strings.Fields("consumer message_key fingerprint source headers body state reason parked_at updated_at dead_at"),
		"payout", "invalid:1", []byte{1}, "job:payout", column.EncodeHeaders(headers), []byte(`"right"`), "dead", "invalid key", at, at, at)
	p.operate("dead", "retry", "--all").expect(t, exitOK)
	p.wantEffects("payout wrong")
	p.wantDead("payout conflict")
}

// The take-back of a pipeline has committed when the new run sets the timer, so the key cannot stay in the plan.
func TestPipelineSetsAgainWhatItsTakeBackHasCanceled(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		p := startPayroll(term, true)
		var id atomic.Value
		sends := func(body string) {
			p.sends(p.setsTimer(day, body), func(ctx context.Context, tx *sql.Tx, _ *inbox.Message) error {
				scheduled, err := p.invoices.ScheduleAfter(ctx, tx, day, outbox.Message{Body: []byte(body)})
				id.Store(scheduled)
				return err
			})
		}
		sends("wrong")
		p.first("a")
		sends("fixed")
		p.takeBack.Store(new(sending(func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
			_, timer := p.payout.Cancel(ctx, tx, "", m.MessageKey)
			_, scheduled := p.invoices.Cancel(ctx, tx, "", fmt.Sprint(id.Load()))
			return errors.Join(timer, scheduled)
		})))
		p.mustRun(1, "--resend", "none")
		p.fireTimers()
		p.wantEffects("payout fixed", "invoice fixed")
	})
}

func TestPipelineFailsIfScheduleCannotReturnTheEarlierID(t *testing.T) {
	t.Parallel()
	p := startPayroll(onSQLite(t), true)
	schedules := func(lane string) sending {
		return func(ctx context.Context, tx *sql.Tx, _ *inbox.Message) error {
			_, err := p.invoices.ScheduleAfter(ctx, tx, day, outbox.Message{Lane: lane})
			return err
		}
	}
	p.sends(schedules(""))
	p.first("a")
	p.sends(schedules("another"))
	p.run("--resend", "invoices").expect(t, exitFailure, "cannot return the id from the first run", "inbox.InRepair")
}

// The job inherits the header of the repair that has corrected its timer, but runs for the first time.
func TestInRepairIsTrueOnlyInASecondRun(t *testing.T) {
	t.Parallel()
	p := startPayroll(onSQLite(t), false)
	notes := func(who string) sending {
		return func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
			return p.writer(fmt.Sprint(who, " ", inbox.InRepair(ctx)))(ctx, tx, m)
		}
	}
	p.sends(notes("handler"), p.setsTimer(day, "timer"))
	p.takeBack.Store(new(notes("take-back")))
	p.afterPayout.Store(new(notes("job")))
	p.first("a")
	p.mustRun(1, "--resend", "payout")
	p.fireTimers()
	p.wantEffects("handler false", "take-back false", "handler true", "payout timer", "job false")
}

// The wrong invoice is a dead letter at the receiver when its correction arrives.
func TestPlanNamesACorrectionWhoseOriginalIsParked(t *testing.T) {
	t.Parallel()
	p := startPayroll(onSQLite(t), false)
	p.exec("create trigger closed before insert on effects begin select raise(abort, 'closed'); end")
	p.sends(p.bills("100"))
	history := p.events("a")
	p.queue.Publish(history...)
	p.await("count(*) from inbox_parked where consumer = 'ledger'", 1)
	p.plan(p.file(history...)).expect(t, exitOK)
	p.sends(p.bills("1"))
	p.mustRun(1, "--resend", "invoices")
	p.await("count(*) from inbox_parked where reason = 'resent'", 1)
	plan := []string{"repair", "plan", "ledger", "--conflicts", "--take-back", "corrected"}
	p.operate(plan...).expect(t, exitNotFound, "1 key: its original is parked here", "PLAN AGAIN")
}

func TestRepairOfACauseCorrectsItsJob(t *testing.T) {
	t.Parallel()
	p := startPayroll(onSQLite(t), false)
	p.sends(p.pays("100"))
	p.first("a")
	p.sends(p.pays("1"))
	p.mustRun(1, "--resend", "payout")
	p.wantEffects("payout 100")
	o := p.operate("repair", "plan", "payout", "--conflicts", "--take-back", "corrected")
	(&repair{ledger: p.ledger, id: plannedID(o)}).mustRun(1)
	p.wantEffects("payout 100", "refund", "payout 1")
	p.wantDead()
	p.operate("repair", "plan", "payout", "--take-back", "corrected", "--handled-from", "1h", "--handled-to", nextMoment()).
		expect(t, exitUsage, "only a job with a Key")
}

func TestPlanWaitsForTheLastWrongProcess(t *testing.T) {
	t.Parallel()
	p := startPayroll(onSQLite(t), false)
	plan := []string{"repair", "plan", "billing", p.first("a"), "--take-back", "undeployed", "--handled-from", "1h", "--handled-to"}
	p.operate(append(plan, time.Now().Add(time.Hour).Format(time.RFC3339))...).expect(t, exitFailure, "would miss the keys", `no take-back "undeployed"`)
	p.operate(append(plan, nextMoment())...).expect(t, exitOK, "plan again when it has stopped")
}

func TestRepairLeavesARecurringTimer(t *testing.T) {
	t.Parallel()
	onEachPayroll(t, func(t *testing.T, p *payroll) {
		p.sends(p.setsTimer(day, "first"))
		p.afterPayout.Store(new(sending(func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
			return p.payout.After(ctx, tx, "", string(m.Key), day, "next")
		})))
		p.first("daily")
		p.fireTimers()
		p.wantEffects("payout first")
		p.mustRun(1, "--resend", "payout")
		p.fireTimers()
		p.wantEffects("payout first", "payout next")
		p.wantRows(1, "true", "inbox_scheduled")
	})
}

func TestScheduleReturnsTheEarlierID(t *testing.T) {
	t.Parallel()
	onEachPayroll(t, func(t *testing.T, p *payroll) {
		ids := make(chan string, 100)
		schedules := func(lane, body string) sending {
			return func(ctx context.Context, tx *sql.Tx, _ *inbox.Message) error {
				id, err := p.invoices.ScheduleAfter(ctx, tx, day, outbox.Message{Lane: lane, Body: []byte(body)})
				ids <- id
				return err
			}
		}
		p.sends(schedules("", "wrong"))
		p.first("a")
		first := <-ids

		p.sends(schedules("another", "fixed"))
		p.run("--resend", "none").expect(t, exitFailure, "cannot return the id from the first run", "another Key, Lane")
		<-ids
		p.sends(schedules("", "fixed"))
		p.mustRun(1, "--resend", "invoices")
		if id := <-ids; id != first {
			t.Errorf("the ids are %s and %s", first, id)
		}
		p.wantTexts("select message_id from inbox_scheduled", first)
		p.fireTimers()
		p.wantEffects("invoice fixed")

		undated := p.event("undated", "paid", 0)
		undated.Time = time.Unix(0, 0)
		p.queue.Publish(undated)
		p.await("count(*) from bookings", 2)
		p.to = ""
		p.plan(p.file(undated)).expect(t, exitOK)
		p.run("--resend", "none").expect(t, exitFailure, "it was random")
		p.wantKeys("undated")
	})
}

// The timer of "fired" has run before the undo, and the application has set that of "replaced" since.
func TestRepairOfUndoneKeysSetsTimersAgain(t *testing.T) {
	t.Parallel()
	onEachPayroll(t, func(t *testing.T, p *payroll) {
		p.sends(p.setsTimer(day, "timer"))
		history := p.events("fired", "deleted", "replaced")
		p.queue.Publish(history[0])
		p.await("count(*) from inbox_scheduled", 1)
		p.fireTimers()
		p.wantEffects("payout timer") // The undo would delete a job that still waits.
		p.queue.Publish(history[1:]...)
		p.await("count(*) from inbox_scheduled", 2)
		p.operate("forget", "--undo", "fired", "deleted", "replaced", "--consumer", "billing", "--note", "why", "--yes").expect(t, exitOK)
		p.transact("replaced", p.setsTimer(day, "own"))
		p.planWith(p.file(history...), "--undone", "--reverted").expect(t, exitOK)
		p.mustRun(3, "--resend", "payout")
		p.wantRows(3, "true", "inbox_scheduled")
		p.fireTimers()
		p.wantEffects("payout timer", "payout own")
		p.wantDead("payout resent")
	})
}

// The keys of "billing" have no tenant, but their timers name one.
func TestTimersOfAnotherTenantBelongToTheirKey(t *testing.T) {
	t.Parallel()
	onEachPayroll(t, func(t *testing.T, p *payroll) {
		sets := func(name string) sending {
			return func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
				return p.payout.After(ctx, tx, "acme", m.MessageKey, day, name+" "+m.MessageKey)
			}
		}
		p.sends(sets("wrong"))
		source := p.first("repaired", "undone")
		p.plan(source).expect(t, exitOK, "job:payout")

		p.operate("forget", "--undo", "undone", "--consumer", "billing", "--note", "why", "--yes").expect(t, exitOK, "1 unpublished")

		p.sends(sets("right"))
		p.plan(source).expect(t, exitOK)
		p.mustRun(1, "--resend", "payout")
		p.fireTimers()
		p.wantEffects("payout right repaired")
	})
}

// A second correction uses the same take-back.
func TestTakeBackSendsNewMessages(t *testing.T) {
	t.Parallel()
	onEachPayroll(t, func(t *testing.T, p *payroll) {
		p.sends(p.setsTimer(day, "wrong"))
		p.first("a")
		p.sends()
		p.takeBack.Store(new(inTurn([]sending{p.bills("reversed"), func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
			_, err := p.payout.Cancel(ctx, tx, "", m.MessageKey)
			return err
		}})))
		for i, correctedAt := range []string{"2026-12-30T09:00:00Z", "2026-12-31T09:00:00Z"} {
			corrected := p.event("a", fmt.Sprint("paid", i), 0)
			corrected.Headers = broker.Headers{{Name: "ackafter-repaired", Value: []byte(correctedAt)}}
			p.queue.Publish(corrected)
			p.await("count(*) from inbox_parked where state = 'dead'", 1)
			p.planWith("--conflicts", "--take-back", "fix").expect(t, exitOK)
			p.mustRun(1)
		}
		p.wantEffects("invoice reversed", "invoice reversed")
		p.wantRows(0, "true", "inbox_scheduled")
	})
}

func TestRepairOfSkippedKeysThatHaveSent(t *testing.T) {
	t.Parallel()
	skip := func(context.Context, *sql.Tx, *inbox.Message) error { return inbox.Skip("no route") }
	t.Run("something", func(t *testing.T) {
		t.Parallel()
		p := startPayroll(onSQLite(t), false)
		p.sends(p.pays("1"), skip)
		p.first("a")
		p.sends(p.pays("1"), skip)
		p.run().expect(t, exitFailure, "the handler uses job:payout")
		p.mustRun(1, "--resend", "none")
		p.wantEffects("payout 1")
	})
	t.Run("nothing", func(t *testing.T) {
		t.Parallel()
		p := startPayroll(onSQLite(t), false)
		p.sends(skip)
		p.first("a")
		p.sends(p.pays("1"), p.bills("1"), p.setsTimer(day, "later"))
		p.run("--resend", "payout").expect(t, exitFailure, "the first run was skipped", "--sent-nothing")
		p.mustRun(1, "--sent-nothing")
		p.fireTimers()
		p.wantEffects("payout 1", "invoice 1", "payout later")
	})
}

func TestRepairOfPipelineIsOpenUntilItsRunHasEnded(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		p := startPayroll(term, true)
		p.sends(p.bills("100"), p.pays("100"))
		source := p.first("a")
		var isBroken atomic.Bool
		isBroken.Store(true)
		p.sends(p.bills("1"), p.pays("1"), func(context.Context, *sql.Tx, *inbox.Message) error {
			if isBroken.Load() {
				return inbox.RetryAfter(errBug, time.Millisecond)
			}
			return nil
		})
		p.run("--resend", "invoices").expect(t, exitFailure, "0 of 1 key", "its new run has failed", "ackafter dead retry")
		p.run().expect(t, exitFailure, "0 of 1 key")
		p.queue.Publish(p.events("a")...)
		noError(t, p.queue.Drained(t.Context()))
		p.wantRows(0, "true", "bookings")

		isBroken.Store(false)
		p.operate("dead", "retry", "--all").expect(t, exitOK)
		p.await("count(*) from inbox_repair_keys", 0)
		p.operate("repair", "status").rows(t, "complete 1 of 1 key")
		p.wantExact(1)
		p.wantEffects("invoice 100", "payout 100")
		p.wantDead("ledger conflict")
		p.to = "2999-01-01"
		p.plan(source).expect(t, exitNotFound, "a repair with this take-back has already run it")
	})
}

func TestCanceledRepairOfPipelineKeepsItsList(t *testing.T) {
	t.Parallel()
	p := startPayroll(onSQLite(t), true)
	p.first("a")
	p.sends(func(context.Context, *sql.Tx, *inbox.Message) error { return inbox.Permanent(errBug) })
	p.run("--resend", "none").expect(t, exitFailure, errBug.Error())
	p.operate("repair", "cancel", p.id).expect(t, exitOK, "left as they were: 0 keys", "unfinished new run: 1 key")
	p.sends(p.pays("1"))
	p.operate("dead", "retry", "--all").expect(t, exitOK)
	p.wantExact(1)
	p.wantEffects()
}

// The wrong and the fixed process have the same name.
func TestPlanLeavesOutKeysOfTheFixedHandler(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		r := newRepair(newLedger(term))
		cfg := oftenPolling
		cfg.Worker = "api-0"
		wrong, err := inbox.New(r.store, "billing", r.key, r.handle, &cfg)
		noError(t, err)
		stop := r.keepRunning(func(ctx context.Context) error { return wrong.Run(ctx, r.queue.Source()) })
		history := r.handledWrongly("wrong")
		stop()
		r.start(r.queue.Source(), cfg)
		source := r.file(slices.Concat(history, r.handled("right"))...)
		r.to = nextMoment()
		r.plan(source, "--worker", "api-0").expect(t, exitOK, "to repair: 2 keys")
		r.plan(source).rows(t, "LEFT OUT, 1 key: the handler already had this take-back", "right")
		r.wantKeys("wrong")
		r.mustRun(1)
		r.wantExact(2)
	})
}

func TestPlanLeavesOutRunsOfTheFixedPipeline(t *testing.T) {
	t.Parallel()
	p := startPayroll(onSQLite(t), true)
	var failures atomic.Int32
	p.onEach(func(*inbox.Message, *booking) error {
		if failures.Add(1) == 1 {
			return errBug
		}
		return nil
	})
	history := p.events("a", "b")
	p.queue.Publish(history...)
	p.await("count(*) from inbox where status = 'done'", 2)
	p.to = nextMoment()
	p.plan(p.file(history...)).expect(t, exitNotFound, "2 keys: the handler already had this take-back")
}

// In a rolling deploy, the first step runs on the fixed release, and the second on the wrong one.
func TestPlanHasARunThatAWrongPipelineHasContinued(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		r := newRepair(newLedger(term))
		deploy := func(handler pipeline.Handler[*sql.Tx]) (stop func()) {
			cfg := oftenPolling
			cfg.Logger = quiet()
			consumer, err := pipeline.New(r.store, "billing", r.key, handler, &pipeline.Config{Inbox: &cfg})
			noError(t, err)
			return r.keepRunning(func(ctx context.Context) error { return consumer.Run(ctx, r.queue.Source()) })
		}
		nothing := func(context.Context, *sql.Tx, *inbox.Message) error { return nil }
		fixed := func(second inbox.Handler[*sql.Tx]) pipeline.Handler[*sql.Tx] {
			return inbox.TakeBack("fix", inSteps(r.unbook), inSteps(nothing, second))
		}
		stop := deploy(fixed(func(context.Context, *sql.Tx, *inbox.Message) error { return inbox.RetryAfter(errBug, day) }))
		history := r.events("a")
		r.queue.Publish(history...)
		r.await("count(*) from inbox_parked", 1)
		stop()
		r.setTime("inbox_parked", "next_attempt_at", time.Now())
		stop = deploy(inSteps(nothing, r.handle))
		r.await("count(*) from inbox where status = 'done'", 1)
		stop()
		deploy(fixed(r.handle))
		r.to = nextMoment()
		r.plan(r.file(history...)).expect(t, exitOK, "to repair: 1 key")
	})
}

func TestReplayWithLanesNeedsConsent(t *testing.T) {
	t.Parallel()
	r := startRepair(onSQLite(t), inbox.Config{})
	missed := r.file(r.event("paid", "paid", 0))
	r.handled("shipped")
	replay := []string{"replay", "run", missed, "--to", "consumer:billing"}
	r.operate(replay...).expect(t, exitFailure, "may have run already", "--overtaken")
	r.wantRows(0, "true", "inbox_parked")
	r.wantExact(1)
	r.operate(append(replay, "--overtaken")...).expect(t, exitOK)
	r.wantExact(2)
}

func TestRetryIsLeftOutIfARunningHandlerOvertakesIt(t *testing.T) {
	t.Parallel()
	onEachServer(t, func(t *testing.T, l *ledger) {
		l.start(l.queue.Source(), patient)
		l.addDeadLetters(0, 0)
		save := l.startLiveHandler()
		l.wantRetry(retryResult{Count: 1, Held: 1}, "1")
		l.wantRetry(retryResult{Count: 1, Held: 1}, "2", "--overtaken")
		save()
		l.wantExact(2)
		l.wantRows(1, "id = 1 and state = 'dead' and overtaken", "inbox_parked")
		l.wantRows(0, "id = 'old0'", "bookings")
		l.operate("dead", "retry", "1").expect(t, exitNotFound, "overtaken")
	})
}

func TestResentMessageInProcessAndClaim(t *testing.T) {
	t.Parallel()
	l := newLedger(onSQLite(t))
	consumer, err := inbox.New(l.store, "billing", l.key, l.handle, &inbox.Config{Logger: quiet()})
	noError(t, err)
	m := l.event("a", "paid", 0)
	m.Headers = broker.Headers{{Name: "ackafter-resent", Value: []byte("true")}}
	_, err = consumer.Process(t.Context(), m)
	if !errors.Is(err, inbox.ErrResent) || !inbox.IsPermanent(err) {
		t.Errorf("Process: %v", err)
	}
	_, err = consumer.Park(t.Context(), m, err)
	noError(t, err)
	l.wantRows(1, "reason = 'resent'", "inbox_parked")

	tx, err := l.db.BeginTx(t.Context(), nil)
	noError(t, err)
	if _, err := l.store.Claim(t.Context(), tx, "own", "a", inbox.WithMessage(m)); !errors.Is(err, inbox.ErrResent) {
		t.Errorf("Claim: %v", err)
	}
	noError(t, tx.Rollback())
	l.wantRows(0, "true", "bookings")
}

// The resend comes first, in one batch with its original.
func TestResendInABatchWithItsOriginal(t *testing.T) {
	t.Parallel()
	l := newLedger(onSQLite(t))
	resent := l.event("a", "paid", 0)
	resent.Headers = broker.Headers{{Name: "ackafter-resent", Value: []byte("true")}}
	l.queue.Publish(resent, l.event("a", "paid", 0))
	l.start(l.queue.Source(), inbox.Config{BatchSize: 10, Workers: 1})
	l.wantExact(1)
}

func TestReplayPlanNamesMessagesThatNeedReview(t *testing.T) {
	t.Parallel()
	onEachPayroll(t, func(t *testing.T, p *payroll) {
		p.sends(func(context.Context, *sql.Tx, *inbox.Message) error {
			return inbox.Permanent(errors.New("no such order"))
		})
		p.queue.Publish(p.events("discarded")...)
		p.await("count(*) from inbox_parked where state = 'dead'", 1)
		p.must("dead", "discard", p.texts("select id from inbox_parked")[0], "--yes", "--note", "a test order")
		p.sends()

		later := p.events("discarded", "resent", "new")
		later[0].Body = slices.Concat([]byte(`{"changed":true,`), later[0].Body[1:])
		later[1].Headers = broker.Headers{{Name: "ackafter-resent", Value: []byte("true")}}
		p.terminal.run("replay", "plan", p.file(later...), "--consumer", "billing", "--json").expect(t, exitOK, `"new": 1`, `"needs_review": 2`)

		p.queue.Publish(later...)
		p.await("count(*) from inbox_parked where state = 'dead'", 2)
		p.await("count(*) from inbox where consumer = 'billing'", 1)
	})
}
