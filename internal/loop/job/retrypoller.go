package job

import (
	"context"
	"sync"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/intake"
	"github.com/ackafter/ackafter/internal/loop/pause"
	"github.com/ackafter/ackafter/internal/retry"
)

// This file has the retry poller. It leases parked messages (those that are stored in the database for a later attempt)
// when they are due, and passes them as deliveries to the loop, which is the consumer's queue with its workers.
//
// It polls, because LISTEN needs a connection of its own and does not work through a transaction
// pooler. It polls early when the store or the loop knows that a row becomes due.
//
// A lease is not a deadline for the handler. The handler's transaction locks the row. If another process has leased the
// row before that, the lease's token no longer matches, and the claim fails.

const (
	// untilWoken stands for an indefinite wait, which Done or PollIn ends.
	untilWoken = time.Hour
	// restFactor limits the polls that Stored causes. The time between them is at least restFactor times the duration
	// of a poll, or minInterval if that is shorter.
	restFactor = 10
	// minInterval is the time between two polls that are not urgent.
	minInterval = 100 * time.Millisecond
	// replayWatch is how long the poller keeps polling every minInterval after it has leased a row of an operator's
	// replay. A replay stores a few rows at a time, and live messages wait behind them.
	replayWatch = 30 * time.Second
	// stopGrace is how long a poll may go on after the stop. A canceled poll may still commit its leases, and no
	// process would then run those rows until the leases end.
	stopGrace = time.Second
	// lanePrefix gives parked messages their own lanes (ordered sequences) in the loop's queue, apart from those of the
	// source. A live message that waits for room in the parked table must not block the parked message whose success
	// would make that room.
	lanePrefix = "\x00parked\x00"
)

// Loop is the poller's view of the loop.
type Loop interface {
	// Enqueue queues a leased row, even if the queue is full: the queued messages may be waiting
	// for this one.
	Enqueue(row *driver.ParkedRecord, d *broker.Delivery)
	// Dequeue removes and returns the matching deliveries that no worker has taken.
	Dequeue(match func(*broker.Delivery) bool) []*broker.Delivery
	// ReturnQueued calls Return for the deliveries that no worker has taken.
	ReturnQueued()
	// Free returns the room in the queue. bytes is also zero if it has no limit.
	Free() (messages int, bytes int64)
	// Successes counts the messages that the loop has committed.
	Successes() int64
}

// RetryPollerConfig configures a RetryPoller.
type RetryPollerConfig struct {
	Env
	Store driver.Parker
	Loop  Loop
	Order driver.Order
	// Interval and Lease are Poll and Lease of inbox.Parking.
	Interval, Lease time.Duration
	// Workers is that of inbox.Config.
	Workers int
}

// RetryPoller polls for one Run. Its methods may be called concurrently. PollIn and Close do nothing on
// a nil RetryPoller.
type RetryPoller struct {
	cfg  RetryPollerConfig
	wake Wake

	mu         sync.Mutex
	due        time.Time // of the next poll
	leased     int       // rows that are queued or in progress
	prefetch   prefetch
	restUntil  time.Time // see Stored
	notBefore  time.Time // the end of the rest after an expensive poll, which nothing shortens
	perLane    map[string]int
	held       map[driver.Lease]bool
	toRelease  []driver.Lease
	listLeases ListLeases // set while ReleaseStale is pending

	// Only Run uses these, and Close after it.
	lastPoll   time.Time
	tick       time.Time      // when the next poll is due if nothing asks for an earlier one
	lastReplay time.Time      // when a poll last found a row of a replay; see replayWatch
	surplusAt  time.Time      // see surplusTime
	unreleased []driver.Lease // their release has failed
	pollTime   time.Duration  // how long the last successful poll took
	paused     bool           // the poller has paused the loop
	successes  int64          // Loop.Successes at the start of that pause
	refused    bool           // the server has rejected the poller's connection at its limit
	failures   FailureLog
	pacer      retry.PollPacer
}

// lease is the Tag of the poller's deliveries.
type lease struct {
	driver.Lease
	until time.Time
}

// LeaseLeft returns how long the lease of a poller's delivery still lasts.
func LeaseLeft(d *broker.Delivery) time.Duration {
	l, _ := d.Tag.(lease)
	return time.Until(l.until)
}

// NewRetryPoller returns a RetryPoller. Call Run, and Close when the loop has stopped.
func NewRetryPoller(cfg RetryPollerConfig) *RetryPoller {
	return &RetryPoller{
		cfg: cfg, wake: NewWake(), prefetch: newPrefetch(cfg.Workers), perLane: map[string]int{}, held: map[driver.Lease]bool{},
		failures: FailureLog{Failed: "inbox: polling for parked messages failed", Recovered: "inbox: polling for parked messages works again"},
	}
}

// Run polls until ctx is canceled and then returns nil. It returns early with an error that retrying cannot fix, see
// driver.IsSetupError.
func (p *RetryPoller) Run(ctx context.Context) error {
	// Each round first gives up the leases that are not needed: those that a failover has brought back, and those of
	// rows that have been queued for too long. It then recomputes how many rows to hold, and polls if that is due.
	for p.waitAtGate(ctx) && p.waitForWork(ctx) {
		p.findStale(ctx)
		p.returnSurplus()
		maxBytes := p.updatePrefetch()
		p.release(ctx, PollTimeout)
		if !p.isDue() || !p.cfg.Gate.Allows(pause.Lease) {
			continue
		}
		if err := p.poll(ctx, maxBytes); err != nil {
			return err
		}
	}
	return nil
}

// waitAtGate waits while the consumer is paused, and returns false if ctx is canceled first. Before it waits, it
// releases surplus rows (see returnSurplus), because operators cannot change rows that are leased.
func (p *RetryPoller) waitAtGate(ctx context.Context) bool {
	if !p.cfg.Gate.Allows(pause.Lease) {
		p.surplusAt = time.Now()
		p.returnSurplus()
		p.release(ctx, PollTimeout)
	}
	return p.cfg.Gate.Wait(ctx, pause.Lease)
}

// waitForWork waits until it is time to poll or to release rows. It returns false if ctx is canceled first.
func (p *RetryPoller) waitForWork(ctx context.Context) bool {
	for ctx.Err() == nil {
		d := p.idleTime()
		if d <= 0 {
			return true
		}
		retry.SleepOrWake(ctx, d, p.wake)
	}
	return false
}

// idleTime returns how long the poller has nothing to do.
func (p *RetryPoller) idleTime() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	untilPoll := p.untilDue()
	switch {
	case len(p.toRelease) > 0:
		return 0
	case p.leased >= p.prefetch.limit:
		untilPoll = untilWoken
	case p.leased > p.prefetch.limit/2: // Do not poll once for each finished row.
		untilPoll = max(untilPoll, time.Until(p.lastPoll.Add(minInterval)))
	}
	return min(untilPoll, p.untilSurplus())
}

// isDue reports whether it is time to poll, and the poller may hold further rows.
func (p *RetryPoller) isDue() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.leased < p.prefetch.limit && p.untilDue() <= 0
}

// untilDue returns the time until the next poll. The caller holds p.mu.
func (p *RetryPoller) untilDue() time.Duration {
	return max(time.Until(p.due), time.Until(p.notBefore))
}

// PollIn schedules a poll in d at the latest.
func (p *RetryPoller) PollIn(d time.Duration) {
	if p == nil {
		return
	}
	p.mu.Lock()
	if at := time.Now().Add(d); at.Before(p.due) {
		p.due = at
	}
	p.mu.Unlock()
	p.wake.Signal()
}

// Stored schedules a poll for a message that was parked outside of a Run, and is due in dueIn. If such messages arrive
// fast, they share a poll.
func (p *RetryPoller) Stored(dueIn time.Duration) {
	p.mu.Lock()
	rest := time.Until(p.restUntil)
	p.mu.Unlock()
	p.PollIn(max(dueIn, rest))
}

// poll leases the rows that are due, up to maxBytes if that is not zero, queues them, and schedules the next poll. If
// the lease of a queued row has expired, it only removes such rows from the queue. It returns an error only if retrying
// cannot help.
func (p *RetryPoller) poll(ctx context.Context, maxBytes int64) error {
	p.lastPoll = time.Now()
	expired := p.cfg.Loop.Dequeue(func(d *broker.Delivery) bool {
		l, ours := d.Tag.(lease)
		return ours && !p.lastPoll.Before(l.until)
	})
	p.mu.Lock()
	isIdle := p.due.Equal(p.tick) && !p.tick.IsZero() && p.leased == 0
	p.tick = cadence.Next(p.lastPoll, p.cfg.Interval)
	p.due = p.tick
	p.restUntil = p.lastPoll.Add(min(restFactor*p.pollTime, minInterval))
	for _, d := range expired {
		p.forget(d)
	}
	limit := p.prefetch.limit - p.leased
	p.mu.Unlock()
	if p.cfg.Gate.Probing() {
		limit = 1 // During an outage, a single message tests whether the outage has ended.
	}
	if len(expired) > 0 {
		return nil // Our workers are too busy: let other processes lease these rows.
	}
	leased, timedOut, err := p.lease(ctx, limit, maxBytes, isIdle)
	if driver.IsSetupError(err) {
		return err
	}
	if err != nil {
		p.cfg.Failed(err)
		p.failed(ctx, err, timedOut)
		return nil
	}
	// The database works again, so end the pause or the series of rejected connections that the poller has reported.
	if p.paused || p.refused {
		p.paused = false
		p.refused = false
		p.cfg.Gate.Committed()
	}
	p.failures.Note(ctx, p.cfg.Env, nil)
	if !isIdle { // An idle poll has also waited for those of the other consumers.
		p.pollTime = time.Since(p.lastPoll)
	}
	if len(leased.Rows) > 0 {
		p.surplusAt = time.Now().Add(surplusTime)
	}
	defer p.releaseAgain(ctx)
	// Count the lease from now, so that rows do not seem expired after a slow call. That is safe, because the claim
	// checks the lease in the database.
	until := time.Now().Add(p.cfg.Lease)
	for i := range leased.Rows {
		// A row of an operator's replay has the replay's id in its error text.
		if intake.IDOf(leased.Rows[i].Error) != "" {
			p.lastReplay = p.lastPoll
		}
		p.enqueue(ctx, &leased.Rows[i], until)
	}
	if time.Since(p.lastReplay) < replayWatch {
		p.PollIn(minInterval)
	}
	// Next is the time until the next known row is due. It is zero if a limit has left a due row out, and negative if
	// no further row is known.
	hasBacklog := leased.Next == 0 && len(leased.Rows) > 0
	isUrgent := hasBacklog || len(leased.Rows) == limit
	if !isUrgent {
		p.rest(ctx)
	}
	if next := leased.Next; next >= 0 {
		if !isUrgent || p.cfg.Gate.Probing() {
			next = max(next, minInterval)
		}
		p.PollIn(next)
	}
	return nil
}

// lease calls the store. If isIdle is true, nothing suggests that a row is due, so the call is shared with the process's
// other consumers.
func (p *RetryPoller) lease(ctx context.Context, limit int, maxBytes int64, isIdle bool) (_ driver.Leased, timedOut bool, _ error) {
	ctx, end := retry.Outlast(ctx, stopGrace)
	defer end()
	ctx, cancel := context.WithTimeout(ctx, PollTimeout)
	defer cancel()
	if isIdle {
		ctx = cadence.Periodic(ctx, p.cfg.Interval)
	}
	leased, err := p.cfg.Store.Lease(ctx, driver.LeaseRequest{
		Pacer: &p.pacer, Consumer: p.cfg.Consumer, Limit: limit, MaxBytes: maxBytes, For: p.cfg.Lease, Worker: p.cfg.Worker, Order: p.cfg.Order,
	})
	return leased, ctx.Err() != nil, err
}

// rest delays the next poll if the last ones were expensive. Leases are still released meanwhile.
func (p *RetryPoller) rest(ctx context.Context) {
	rest := p.pacer.Rest(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.notBefore = time.Now().Add(rest)
}

// failed handles a failed poll. If the database is down, it pauses the loop. It does not if the loop has committed
// since the poller last paused it, because the database then works for the others.
func (p *RetryPoller) failed(ctx context.Context, err error, timedOut bool) {
	if p.cfg.Gate.AtConnectionLimit(err) {
		p.refused = true
		p.PollIn(retry.HalfJitter(2 * minInterval))
		return
	}
	successes := p.cfg.Loop.Successes()
	down := p.cfg.DB.Classify(err) == driver.ClassUnavailable
	if !down && timedOut {
		down = !Responds(ctx, p.cfg.DB)
	}
	othersSucceed := p.paused && successes != p.successes
	if !down || othersSucceed || ctx.Err() != nil {
		p.failures.Note(ctx, p.cfg.Env, err)
		return
	}
	p.paused = true
	p.successes = successes
	p.PollIn(0)
	p.cfg.Gate.DatabaseFailed(err)
}

// enqueue counts a leased row, and passes it to the loop as a delivery. until is the end of its lease. The delivery has
// a lane only if the consumer keeps parked messages in order.
func (p *RetryPoller) enqueue(ctx context.Context, row *driver.ParkedRecord, until time.Time) {
	lane := ""
	p.mu.Lock()
	p.leased++
	p.held[row.Lease] = true
	if p.cfg.Order.Keep && row.Lane != "" {
		lane = lanePrefix + row.Lane
		p.perLane[lane]++
	}
	p.mu.Unlock()
	d := broker.NewDelivery(context.WithoutCancel(ctx), row.Message, lane, p)
	d.Tag = lease{row.Lease, until}
	p.cfg.Loop.Enqueue(row, d)
}

// stillBlocks tells Done that the row still blocks its lane.
const stillBlocks = false

// Done says that the loop has finished with one of the poller's deliveries. unblocked says that its
// row no longer blocks its lane, so the next rows can be leased.
func (p *RetryPoller) Done(d *broker.Delivery, unblocked bool) {
	p.mu.Lock()
	if unblocked {
		p.prefetch.noteFinished()
	}
	if last := p.forget(d); last && unblocked {
		p.due = time.Now()
	}
	p.mu.Unlock()
	p.wake.Signal()
}

// Return gives back a delivery that did not run. It releases the lease and calls Done.
func (p *RetryPoller) Return(d *broker.Delivery) {
	p.releaseLater(d)
	p.Done(d, stillBlocks)
}

// forget stops counting d as leased, and reports whether d was the last delivery of its lane. The caller holds p.mu.
func (p *RetryPoller) forget(d *broker.Delivery) bool {
	p.leased--
	if l, ours := d.Tag.(lease); ours {
		delete(p.held, l.Lease)
	}
	if d.Lane == "" {
		return false
	}
	p.perLane[d.Lane]--
	if p.perLane[d.Lane] > 0 {
		return false
	}
	delete(p.perLane, d.Lane)
	return true
}

// Ack implements broker.Settler. It does nothing, since the commit has updated the row.
func (p *RetryPoller) Ack(context.Context, *broker.Delivery) error { return nil }

// Nack implements broker.Settler. It releases the lease.
func (p *RetryPoller) Nack(_ context.Context, d *broker.Delivery, _ time.Duration) error {
	p.releaseLater(d)
	return nil
}
