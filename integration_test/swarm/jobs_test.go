package swarm

import (
	"context"
	"fmt"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
)

const (
	jobName = "followup"
	// lastTurn ends a recurring timer.
	lastTurn = 3
)

// followUp has the arguments of a job. Its Turn is zero in a job that only keeps the consumer busy.
type followUp struct{ Run, Turn int }

// addJob adds the job that follows some runs.
func (s *service[Tx]) addJob(app *ackafter.App[Tx]) {
	s.job = app.Job(jobName, s.followUp, &ackafter.JobConfig[followUp]{
		Lane: func(f followUp) string { return s.w.runWithNumber(f.Run).event.lane }, Inbox: s.jobConsumer(), Retention: s.w.config.Retention,
	})
	s.keepJobBusy = func() error {
		return s.transact(s.alive, func(tx Tx) error { return s.job.Add(s.alive, tx, followUp{}) })
	}
}

// jobConsumer returns the settings of every job. It has no limit of attempts, so each job must run in the end.
func (p *process) jobConsumer() *inbox.Config {
	config := p.w.config
	return &inbox.Config{
		Worker: p.name, BatchSize: config.BatchSize, HandlerTimeout: config.HandlerTimeout, ShutdownTimeout: config.ShutdownTimeout,
		Retry:   inbox.Retry{MaxAttempts: -1, MaxCrashes: -1, MaxBackoff: config.Retry.MaxBackoff},
		Parking: inbox.Parking{Hold: config.Parking.Hold, Lease: config.Parking.Lease, Poll: config.Parking.Poll},
		Purge:   config.Purge,
	}
}

func (s *service[Tx]) followUp(ctx context.Context, tx Tx, _ *inbox.Message, f followUp) error {
	if f.Turn == 0 {
		return nil
	}
	e := s.w.runWithNumber(f.Run).event
	s.log.InfoContext(ctx, "JOB", "event", e, "run", f.Run, "turn", f.Turn)
	if err := s.exec(ctx, tx, fmt.Sprintf("insert into followups values (%d, %d, %d)", e.number, f.Turn, f.Run)); err != nil {
		return err
	}
	if e.jobWork.kind == startsRecurring && f.Turn < lastTurn {
		if err := s.job.After(ctx, tx, e.tenant, e.id(), s.w.upTo(10*time.Second)+time.Millisecond, followUp{f.Run, f.Turn + 1}); err != nil {
			return err
		}
	}
	return s.endJob()
}

// endJob may fail a job after its writes.
func (p *process) endJob() error {
	switch {
	case p.mayCrash(0.005), p.w.chance(failures, 0.2):
		return errInjected
	case p.w.during(outage):
		return inbox.Outage(errInjected)
	}
	return nil
}

// delayOf returns the delay of a run's timer. If a repair could set or move a timer, that would outlast the test.
func (w *world) delayOf(r *run) time.Duration {
	if r.isRepair {
		return 24 * time.Hour
	}
	return w.upTo(10*time.Second) + time.Millisecond
}

// useJobs does the jobWork of a run's event.
func (s *service[Tx]) useJobs(ctx context.Context, tx Tx, r *run) error {
	work := r.event.jobWork
	switch work.kind {
	case noWork:
		return nil
	case addsJob:
		return s.job.Add(ctx, tx, followUp{r.number, 1})
	case cancelsTimer:
		canceled, err := s.job.Cancel(ctx, tx, work.owner.tenant, work.owner.id())
		r.canceledTimer.Store(canceled)
		return err
	}
	delay := s.w.delayOf(r)
	r.timerDue.Store(new(time.Now().Add(delay)))
	if work.kind == replacesTimer && !r.isRepair && s.w.simulated { // Only SQLite keeps the relay from moving the timer meanwhile.
		r.replacedTimer.Store(s.w.runWithWaitingTimer(work.owner))
	}
	return s.job.After(ctx, tx, work.owner.tenant, work.owner.id(), delay, followUp{r.number, 1})
}

// runWithWaitingTimer returns the committed run of e, unless its timer may be due.
func (w *world) runWithWaitingTimer(e *event) *run {
	number := w.count(`select coalesce(min(run), -1) from effects where event = %d`, e.number)
	if number < 0 {
		return nil
	}
	if r := w.runWithNumber(number); time.Until(*r.timerDue.Load()) > time.Second {
		return r
	}
	return nil
}

// timerHistory counts what has happened to the timers with one id.
type timerHistory struct {
	set, canceled, fired int
	mayBeErased          bool
}

// checkJobs compares the jobs that have run with the committed runs, after all have drained.
func (w *world) checkJobs(committed []*run) {
	liveRuns := map[*event]int{}
	timers := map[*event]timerHistory{}
	for _, r := range committed {
		e := r.event
		if r.isRepair {
			w.checkRepairedJobs(r)
			continue
		}
		liveRuns[e]++
		if r.canceledTimer.Load() {
			h := timers[e.jobWork.owner]
			h.canceled++
			timers[e.jobWork.owner] = h
		}
		if earlier := r.replacedTimer.Load(); earlier != nil && w.count(`select count(*) from followups where run = %d`, earlier.number) > 0 {
			w.violates(afterReplacesTimer, earlier.event, "run %d has replaced the timer, which has still fired", r.number)
		}
	}
	for _, e := range w.events {
		fired := w.checkTurns(e, liveRuns[e])
		if work := e.jobWork; work.kind == setsTimer || work.kind == replacesTimer {
			h := timers[work.owner]
			timers[work.owner] = timerHistory{h.set + liveRuns[e], h.canceled, h.fired + fired, h.mayBeErased || e.forgotten.Load()}
		}
	}
	for owner, h := range timers {
		switch ended := h.canceled + h.fired; {
		case ended > h.set:
			w.violates(canceledJobNeverRuns, owner, "its timer has the history %+v", h)
		case ended == 0 && h.set > 0 && !h.mayBeErased:
			w.violates(jobRunsOnce, owner, "its timer has the history %+v", h)
		}
	}
	w.checkDeadJobs()
}

// checkTurns checks how often each job of an event has run, and returns that number for the first.
func (w *world) checkTurns(e *event, liveRuns int) (fired int) {
	for turn := lastTurn; turn > 0; turn-- {
		fired = w.count(`select count(*) from followups where event = %d and turn = %d`, e.number, turn)
		isOwed := e.jobWork.kind == startsRecurring || e.jobWork.kind == addsJob && turn == 1
		if fired > liveRuns || fired == 0 && liveRuns > 0 && isOwed && !e.forgotten.Load() {
			w.violates(jobRunsOnce, e, "turn %d of its job has run %d times, after %d live runs", turn, fired, liveRuns)
		}
	}
	return fired
}

// checkRepairedJobs checks the jobs of a repair's run. Such a run can only give its arguments to a timer that waits.
func (w *world) checkRepairedJobs(r *run) {
	e := r.event
	hasRun := w.count(`select count(*) from followups where run = %d`, r.number) > 0
	switch {
	case r.canceledTimer.Load():
		w.violates(repairSetsNoTimer, e, "run %d has canceled a timer", r.number)
	case hasRun && !e.repair.Load().mayResend(driver.JobDestination(jobName)):
		w.violates(repairSendsAsTold, e, "the job of run %d has run", r.number)
	case hasRun && e.jobWork.kind == addsJob:
		w.violates(resendNeverRuns, e, "the job of run %d has run", r.number)
	}
}

// checkDeadJobs requires that only a repair makes a job a dead letter.
func (w *world) checkDeadJobs() {
	for _, listed := range must(w.admin.ListParked(w.t.Context(), driver.ParkedFilter{Consumer: jobName, State: driver.ParkedDead, Limit: 1000})) {
		row := must(w.admin.GetParked(w.t.Context(), listed.ID))
		if r := w.runs[decode[followUp](row.Message.Body).Run]; !r.isRepair && !r.event.sendsAgain.Load() {
			w.violates(jobRunsOnce, r.event, "the job of run %d is dead: %s", r.number, row.Reason)
		}
	}
}
