package inbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/connbudget"
	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/loop/lanes"
	"github.com/ackafter/ackafter/internal/loop/pause"
	"github.com/ackafter/ackafter/internal/loop/txn"
	"github.com/ackafter/ackafter/internal/retry"
)

// receiver moves a Run's deliveries from the source into the queue, and tells the source about pauses and outages.
type receiver struct {
	*runner
	revocations sync.Map // the channels of broker.Delivery.Recall that a goroutine watches
}

// closedCheckInterval is how often a paused Run checks whether other code has closed its source.
const closedCheckInterval = time.Second

// receive moves deliveries from the source into the queue until Run stops. A pause ends the Receive in
// progress, so that the source stops fetching.
func (r *receiver) receive(receiveCtx context.Context) {
	// The source finds the link in the context of Receive. Followers.Set tells it whether the Run is receiving, paused
	// or stopping.
	linked := r.link.With(receiveCtx)
	defer r.link.Followers.Set(broker.FlowStopping)
	for r.waitToReceive() {
		ctx, cancel := r.engine.gate.UntilPause(linked)
		for ok := true; ok; ok = ctx.Err() == nil && !r.engine.gate.Paused() {
			r.link.Followers.Set(r.flow(time.Now()))
			r.receiveOnce(ctx)
		}
		cancel()
	}
}

// waitToReceive waits while the consumer is paused. It returns false when Run stops.
func (r *receiver) waitToReceive() bool {
	since := time.Now()
	for r.receiveCtx.Err() == nil {
		ctx, cancel := context.WithTimeout(r.receiveCtx, closedCheckInterval)
		ok := r.engine.gate.Wait(ctx, pause.Receive)
		cancel()
		if ok {
			return true
		}
		if source, ok := r.src.(broker.HealthReporter); ok && errors.Is(source.Health(), broker.ErrClosed) {
			r.stopReceiving(broker.ErrClosed)
		}
		r.link.Followers.Set(r.flow(since))
	}
	return false
}

// receiveOnce receives as many messages as the queue has room for.
func (r *receiver) receiveOnce(ctx context.Context) {
	room, ok := r.queue.Room(ctx)
	if !ok {
		return
	}
	if gate := r.engine.gate; gate.Probing() {
		// Brokers limit how long a message may stay unacked and how often it is delivered, so during an outage take only
		// the one message that tests whether the outage has ended (the probe).
		room = 1
		if !gate.Allows(pause.Receive) {
			return
		}
		if r.queue.HasReady() {
			retry.Sleep(ctx, pause.QuickProbeDelay)
			return
		}
	}
	deliveries, err := r.src.Receive(ctx, room)
	r.enqueue(deliveries)
	r.progress.tracker.Received(deliveries)
	if slices.ContainsFunc(deliveries, func(d *broker.Delivery) bool { return d.NearLimit }) {
		r.parkNearLimit()
	}
	switch {
	case err == nil && len(deliveries) > 0:
	case err == nil:
		retry.Sleep(ctx, retry.MinBackoff) // The source breaks its contract: avoid a busy loop.
	case ctx.Err() != nil: // If the source has failed too, the next Receive returns its error.
	case errors.Is(err, broker.ErrClosed):
		r.stopReceiving(err)
	default:
		r.fail(fmt.Errorf("receive: %w", err))
	}
}

// enqueue queues new deliveries, except those that the filter rejects.
func (r *receiver) enqueue(deliveries []*broker.Delivery) {
	// The heartbeats report the rule by which the source assigns lanes, for operators' replays. If a delivery
	// contradicts that rule, correct the report at once.
	if len(deliveries) > 0 && r.laneRule.Refutes(deliveries[0]) {
		r.jobs.heartbeatNow.Signal()
	}
	incoming := make([]lanes.Incoming[*task], 0, len(deliveries))
	var unavailable keyStatus
	for _, d := range deliveries {
		var t *task
		if unavailable.state != keyPending {
			t = r.engine.keys.newTask(d.Message, d)
		} else { // A user's function has just failed temporarily, and each further call could wait for a timeout. The workers derive these keys.
			t = r.engine.keys.newTaskWithoutKey(d, unavailable)
		}
		switch {
		case t.awaitsKey():
			unavailable = t.key
		case t.filtered() && t.copyOf == 0:
			r.ackFiltered(t)
			continue
		case t.filtered(): // It is the copy of a dead letter. Queue it, so that a worker retries that dead letter.
			t.skipClaim(Filtered, t.dropProof(r.engine.cfg, txn.Filter))
		// noteKey is true once, if the Run's first messages have all had invalid keys.
		case r.health.noteKey(t.hasKey()):
			r.log.LogAttrs(r.workCtx, slog.LevelError, "inbox: no message has had a valid key, all become dead letters: is the key function right?",
				slog.String("key", r.engine.key.Definition()), slog.Int("messages", manyInvalidKeys), slog.Any("error", t.key.err))
		}
		incoming = append(incoming, lanes.Incoming[*task]{Lane: d.Lane, Value: t, Size: d.Message.Size()})
	}
	if filtered := len(deliveries) - len(incoming); filtered > 0 {
		r.queue.Skipped(filtered)
	}
	r.queue.PutAll(incoming)
	r.watchRevocations(deliveries)
}

// ackFiltered acks a filtered delivery without queueing it: it has no effect whose order could matter.
func (r *receiver) ackFiltered(t *task) {
	ctx, cancel := r.ackContext()
	defer cancel()
	t.dropFiltered(r.engine.cfg)
	if r.ack(ctx, t) {
		r.engine.report.observe(ctx, t)
	}
}

// parkNearLimit stores the queued messages that are near their broker's delivery limit in the database, from where they
// run later. It does so in the goroutine that receives, because slow handlers may keep every worker busy until the
// broker has dropped them. It leaves a message to the workers if its lane (its ordering group) is busy, or if storing
// it fails.
func (r *receiver) parkNearLimit() {
	for r.receiveCtx.Err() == nil && !r.engine.gate.Paused() {
		items := r.queue.TakeMatching((*task).nearsDeliveryLimit)
		if len(items) == 0 {
			return
		}
		tx := r.newTransaction(items...)
		err := r.transact(connbudget.WithoutHandler(r.engine.asWorker(r.workCtx)), tx)
		r.settle(tx, err)
		// Keep marks an item that goes back to the queue. If all do, another round would take the same ones.
		isStuck := err != nil || !slices.ContainsFunc(items, func(it *item) bool { return !it.Keep })
		r.finish(items)
		if isStuck {
			return
		}
	}
}

// watchRevocations returns queued messages to the source when the source asks for them back, as before a rebalance. The
// source does so by closing a Recall channel, and each new channel gets a goroutine that waits for that.
func (r *receiver) watchRevocations(deliveries []*broker.Delivery) {
	var last <-chan struct{}
	for _, d := range deliveries {
		if d.Recall == nil || d.Recall == last {
			continue
		}
		last = d.Recall
		if _, watched := r.revocations.LoadOrStore(d.Recall, nil); watched {
			continue
		}
		r.goroutines.Go(func() {
			select {
			case <-d.Recall:
			case <-d.Context().Done(): // The source may never close the channel of a lost delivery.
			case <-r.receiveCtx.Done():
				return // The stop returns every message.
			}
			r.revocations.Delete(d.Recall) // This comes first, so that later deliveries get a new watcher.
			r.nackRevoked()
		})
	}
}

// longOutage is how long a pause must last before the source is told of it as broker.FlowOutage. That may cause a
// rebalance, and one more delivery of each unacked message. It does not apply to an operator's pause, and is longer
// than the time between two probes.
const longOutage = 30 * time.Second

// flow returns the state to report to the source: whether the Run receives, and if not, why. since is when the Run was
// last able to receive.
func (r *receiver) flow(since time.Time) broker.Flow {
	gate := r.engine.gate
	switch {
	case !gate.Paused():
		return broker.FlowNormal
	case slices.ContainsFunc(gate.Pauses(), func(p Pause) bool { return p.Reason == PauseOperator }):
		return broker.FlowPaused
	case r.isLongOutage(since):
		return broker.FlowOutage
	case gate.Probing():
		return broker.FlowProbing
	}
	return broker.FlowNormal
}

// isLongOutage reports whether an outage that has kept Run from receiving since the given time is worth
// stopping the source.
func (r *receiver) isLongOutage(since time.Time) bool {
	if time.Since(since) < longOutage {
		return false
	}
	if _, down := r.engine.gate.Database(); down != nil {
		return true
	}
	// The workers may be running all probes with messages that Run already holds, so that Run never gets to
	// receive.
	h := r.engine.snapshot()
	probedLately := time.Since(h.LastSuccess) < longOutage || time.Since(h.LastError) < longOutage
	return r.engine.gate.Probing() && !probedLately
}

const (
	// leaveGroupAfter is how long a process may be without its database before it gives up its partitions. It is longer
	// than a usual restart or failover of the database. Those affect all processes, so a rebalance would not help.
	leaveGroupAfter = 2 * time.Minute
	// leaveCheckInterval is the longest time from the database's return until the source joins its group again.
	leaveCheckInterval = time.Second
)

// leaveGroupWithoutDatabase starts a loop that keeps the source out of its consumer group during a long outage of the
// database, until the stop begins. It runs from the start of Run, because a source has partitions before its first
// Receive.
//
// A process cannot tell whether the others have the database. If no process can reach it, the group is empty until one
// can again.
func (r *receiver) leaveGroupWithoutDatabase() {
	hasLeft := false
	joined := time.Now()
	cadence.Repeat(r.receiveCtx, &r.goroutines, leaveCheckInterval, func() time.Duration {
		since, cause := r.engine.gate.Database()
		// A full pool means slow handlers, which must cause no rebalance.
		lacksDatabase := cause != nil && !errors.Is(cause, ErrPoolFull)
		switch {
		case hasLeft && !lacksDatabase:
			hasLeft = false
			joined = time.Now() // If the database passes probes and fails transactions, this limits the rebalances.
		case lacksDatabase && workstate.Lasted(since, leaveGroupAfter) && workstate.Lasted(joined, leaveGroupAfter):
			hasLeft = true
		}
		r.link.Presences.SetWithdrawn(hasLeft)
		return leaveCheckInterval
	})
}
