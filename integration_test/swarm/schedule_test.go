package swarm

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// run applies the schedule, ends the faults, waits until everything has drained, and checks the history.
func (w *world) run() {
	defer w.report()
	w.openSnapshot()
	defer w.closeSnapshot()
	w.replaceAll()
	for step := range *stepCount {
		r := rand.New(rand.NewPCG(w.seed, step+1))
		w.sendNewEvents(r)
		w.wait(pick(r, 0, time.Millisecond, 100*time.Millisecond))
		w.act(r)
		w.act(r)
		w.wait(pick(r, 0, 10*time.Millisecond, 300*time.Millisecond, 300*time.Millisecond, 2*time.Second, 10*time.Second))
		w.travel(r)
		w.deploy(r)
		w.mayStopForLong(r)
		w.mayRepairReceipt(r)
		w.mayPauseSchedule(r)
	}
	if w.hasBackup {
		w.restore()
	}
	w.calm.Store(true)
	w.log.Info("FAULT", "kind", "none from now on")
	if w.has(oldKey) {
		w.replaceAll()
	}
	w.cancelReceiptRepair()
	drained := w.drain()
	if drained {
		w.checkThingsEnd()
	}

	w.mu.Lock()
	w.ended.Store(true)
	w.mu.Unlock()
	for _, p := range w.fleet {
		p.retire()
	}
	w.processes.Wait()
	w.receiver.stop()
	w.goroutines.Wait()
	w.checkHistory(drained)
}

// openSnapshot takes a connection besides those for the checks.
func (w *world) openSnapshot() {
	if !w.has(longTransaction) {
		return
	}
	w.db.SetMaxOpenConns(checkConnections + 1)
	w.snapshot = must(w.db.BeginTx(w.t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead, ReadOnly: true}))
	must(w.snapshot.ExecContext(w.t.Context(), "select version from inbox_schema"))
}

func (w *world) closeSnapshot() {
	if w.snapshot != nil {
		_ = w.snapshot.Rollback()
	}
}

func (w *world) replaceAll() {
	for place := range w.fleet {
		w.replace(place)
	}
}

// wait lets time pass, and then replaces the processes that have crashed.
func (w *world) wait(d time.Duration) {
	sleep(w.t.Context(), w.scale(d))
	for place, p := range w.fleet {
		if p.alive.Err() != nil {
			w.replace(place)
		}
	}
}

func (w *world) sendNewEvents(r *rand.Rand) {
	needs := map[route]feature{viaWebhook: webhooks, viaHTTP: requests, viaPipeline: pipelines, viaClaim: ownClaims}
	for range pick(r, 1, 1, 2, 8) {
		via := pick(r, viaBroker, viaBroker, viaBroker, viaBroker, viaWebhook, viaHTTP, viaPipeline, viaClaim)
		if !w.has(needs[via]) {
			via = viaBroker
		}
		w.send(w.newEvent(r, via))
	}
}

// act draws one action, and carries it out if its feature is on.
func (w *world) act(r *rand.Rand) {
	place := r.IntN(len(w.fleet))
	lookBack := min(pick(r, 5, 100), len(w.events))
	earlier := w.events[len(w.events)-1-r.IntN(lookBack)]
	action := pick(r, duplicates, duplicates, duplicates, duplicates, conflicts, conflicts, processCalls, processCalls, processCalls,
		replays, replays, replays, repairs, repairs, repairs, repairs, pauses, pauses, retries, retries, retries, discards, corrections, erasures, erasures, deadCopies,
		crashes, restarts, rebalances, rewinds, outage, keyOutage, keyBug, failures, databaseDown, brokerDown)
	if !w.has(action) {
		return
	}
	switch action {
	case duplicates:
		w.send(earlier)
		w.send(earlier)
	case conflicts:
		earlier.contested.Store(true)
		w.send(w.addEvent(r, earlier.subject))
	case processCalls:
		if earlier.route == viaBroker {
			earlier.leftLane.Store(true)
			w.startClient(earlier, (*process).callProcess)
		}
	case replays:
		w.replayFrom(earlier)
	case repairs:
		w.repair(r, earlier)
	case pauses:
		w.pause(pick(r, string(viaBroker), string(viaBroker), string(viaPipeline), destination), w.scale(pick(r, 0, 3*time.Second, 20*time.Second)))
	case retries:
		w.onSomeRows(r, w.retry)
	case discards:
		w.onSomeRows(r, w.discard)
	case corrections:
		w.onSomeRows(r, w.correct)
	case erasures:
		w.forget(earlier)
	case deadCopies:
		w.redrive()
	case crashes:
		w.fleet[place].crash()
	default:
		w.disturb(r, action, place)
	}
}

func (w *world) disturb(r *rand.Rand, fault feature, place int) {
	p := w.fleet[place]
	via := pick(r, viaBroker, viaBroker, viaPipeline)
	switch fault {
	case restarts:
		p.log.Info("FAULT", "kind", fault)
		w.replace(place)
	case rebalances:
		p.log.Info("FAULT", "kind", fault, "of", via)
		pick(r, p.sources[via].Recall, p.sources[via].Revoke)()
	case rewinds:
		w.log.Info("FAULT", "kind", fault, "of", via)
		if via == viaBroker && w.partition != nil {
			w.partition.replayAll()
		} else {
			w.queues[via].Rewind()
		}
	default:
		length := w.scale(pick(r, 200*time.Millisecond, 2*time.Second, 15*time.Second))
		w.log.Info("FAULT", "kind", fault, "length", length)
		w.mu.Lock()
		w.faultEnds[fault] = time.Now().Add(length)
		w.mu.Unlock()
		if operatorReacts := fault == databaseDown && w.has(pauses); operatorReacts {
			w.pause(pick(r, string(via), destination), 2*length)
		}
	}
}

// backlog is the work that is left.
type backlog struct {
	clients, unacked, parked, scheduled, unsent int
	suspended                                   bool // the partition may still be rewound
}

// backlog counts in the direction in which work moves, so that it misses none.
func (w *world) backlog() backlog {
	left := backlog{clients: int(w.clients.Load())}
	if w.partition != nil {
		_, left.suspended = w.partition.status()
	}
	for _, queue := range w.queues {
		stats := queue.Stats()
		left.unacked += stats.Ready + stats.InFlight
	}
	const pending = `(select count(*) from inbox_parked where state in ('retry', 'waiting') or copy_at is not null)`
	// A job passes these tables in a circle, so they need one snapshot.
	row := w.db.QueryRowContext(w.t.Context(), `select `+pending+`, (select count(*) from inbox_scheduled), (select count(*) from inbox_outbox)`)
	if err := row.Scan(&left.parked, &left.scheduled, &left.unsent); err != nil {
		w.t.Error(err)
	}
	left.clients += int(w.clients.Load())
	left.unacked += w.receiver.backlog()
	return left
}

// drain reports whether the backlog has gone.
func (w *world) drain() bool {
	const patience = 2 * time.Minute
	seen := map[backlog]bool{}
	for progress := time.Now(); time.Since(progress) < patience; w.wait(2 * time.Second) {
		if w.has(deadBlock) { // These lanes wait for an operator.
			for _, row := range w.parked(driver.ParkedDead) {
				pick(w.dice, w.retry, w.discard)(row)
			}
		}
		left := w.backlog()
		if left == (backlog{}) && len(w.openRepairs) == 0 {
			return true
		}
		if left == (backlog{}) {
			w.finishRepairs()
		}
		if !seen[left] {
			seen[left] = true
			progress = time.Now()
		}
	}
	if left := w.backlog(); left == (backlog{scheduled: left.scheduled}) {
		w.violates(repairSetsNoTimer, nil, "%d timers or scheduled messages are left", left.scheduled)
		return false
	}
	var states []string
	for _, p := range w.fleet {
		states = append(states, fmt.Sprintf("%s: %+v", p.name, p.orders.Health().Work))
	}
	w.violates(resumesByItself, nil, "no progress for %v with %+v; %v", patience, w.backlog(), states)
	return false
}
