package outbox

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/adapter"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
)

const (
	// maxPassTime ends a pass (the sending of the rows that one scan has found) early, so that a busy lane does not
	// delay new messages of other lanes. After a slow scan, the limit is passPerScan times the scan's duration instead.
	maxPassTime = time.Second
	passPerScan = 10
	// maxThrottlePause limits how long a whole destination pauses when it is throttled, because the quota may be that
	// of only one broker in the cluster.
	maxThrottlePause = time.Second
	// sweepsPerPass limits the pages that findLaterLanes reads at once.
	sweepsPerPass = 10
)

// sender publishes the messages of one destination. It scans the table, and sends the rows in batches. For each batch
// it leases the rows' buckets (groups of lanes), publishes the rows, and then deletes those that the broker has
// confirmed. The messages of a lane are sent one at a time, in order. Only one goroutine uses a sender at a time.
type sender struct {
	*relay
	destination string
	publisher   broker.Publisher // nil for jobs
	opened      bool             // the publisher comes from an Opener
	endCheck    func()           // ends the wait of Add for the check of the target; see target.go
	log         *slog.Logger
	policy      *policy                          // chooses the batch size, and detects outages
	due         dueLanes                         // the lanes that have scheduled messages due; shared with moveDue
	target      atomic.Pointer[broker.Publisher] // publisher, for the heartbeat; nil until its target is registered
	delayed     delayedLanes                     // the lanes that wait after a temporary failure
	sweep       sweep                            // finds the lanes behind a scan that a few lanes have filled
	pacer       retry.PollPacer                  // limits the rate of expensive scans

	requestTimeout time.Duration // the publisher's own timeout, as reported with a failure
}

func newSender(r *relay, destination string, p broker.Publisher) *sender {
	return &sender{
		relay: r, destination: destination, publisher: p,
		log: r.cfg.Logger.With("destination", destination), policy: newPolicy(&r.cfg),
	}
}

// active reports whether the sender may go on publishing.
func (s *sender) active(ctx context.Context) bool {
	return ctx.Err() == nil && s.pauses.of(s.destination) == nil
}

// drain sends messages until a pass leaves nothing that this relay could send now. For a destination of jobs, it only
// tells the jobs' source that there are rows.
func (s *sender) drain(ctx context.Context) {
	if source := s.jobs[s.destination]; source != nil {
		source.offer(ctx)
		return
	}
	backoff := retry.Backoff{Most: maxOutageDelay}
	for s.active(ctx) {
		switch more, err := s.sendPass(ctx); {
		case err != nil && !driver.IsSetupError(err): // The next poll ends Run with a setup error.
			backoff.Sleep(ctx)
		case !more:
			return
		default:
			backoff.Reset()
		}
	}
	if ctx.Err() == nil {
		s.health.database(ctx, s.destination, nil) // During the pause no call could show that the database works again.
	}
}

// sendPass scans the table, works through the rows, and reports whether to scan again at once. The
// error is the database's.
func (s *sender) sendPass(ctx context.Context) (more bool, err error) {
	// Scheduled messages that have become due go ahead of the backlog, unless the broker is down.
	if s.due.waiting() && !s.policy.down() {
		if err := s.sendDue(ctx); err != nil {
			return false, err
		}
	}
	var rows []driver.OutboxEntry
	limit := s.delayed.scanLimit()
	started := time.Now()
	if err := s.call(ctx, s.destination, func(ctx context.Context) (err error) {
		rows, err = s.store.ScanOutbox(ctx, s.destination, limit, &s.pacer)
		return err
	}); err != nil {
		return false, err
	}
	scanTime := time.Since(started)
	scanIsFull := len(rows) == limit
	if err := s.findLaterLanes(ctx, rows, scanIsFull); err != nil {
		return false, err
	}
	rows = s.delayed.filter(rows, s.policy.limit)
	// If rows of delayed lanes have filled the scan, the next scan gets a higher limit and can find more.
	more = scanIsFull && s.delayed.scanLimit() > limit
	p := newPass(rows)
	until := time.Now().Add(max(maxPassTime, passPerScan*scanTime))
	for s.active(ctx) {
		batch := p.next(s.policy.limit)
		if len(batch) == 0 {
			s.health.database(ctx, s.destination, nil)
			if !more { // Many deleted or blocked rows make a scan slow.
				retry.Sleep(ctx, restAfter(ctx, &s.pacer, scanTime))
				more = s.awaitRetry(ctx)
			}
			break
		}
		wasDown := s.policy.down()
		out, err := s.sendBatch(ctx, batch)
		if err != nil {
			return false, err
		}
		s.health.database(ctx, s.destination, nil)
		p.remove(batch, out.done)
		// Published rows and the lanes of rejected rows drop out of the next scan, which can then list further rows.
		madeRoomInScan := scanIsFull && (len(out.Published) > 0 || out.Refused != 0)
		more = more || out.missing || madeRoomInScan
		switch {
		case out.pause > 0:
			// The pass goes on with another lane, in case the message is the cause.
			more = retry.Sleep(ctx, out.pause)
		case !s.policy.down() && (wasDown || time.Now().After(until) || s.due.waiting()):
			return true, nil // Scan again: an outage has ended, the pass is too old, or scheduled messages are due.
		}
	}
	return more, nil
}

// findLaterLanes keeps a few long lanes from delaying the others. If they have filled a scan, and are too few to fill a
// batch, it looks for other lanes behind that scan. Those are then sent ahead of the backlog, like due messages.
func (s *sender) findLaterLanes(ctx context.Context, scanned []driver.OutboxEntry, scanIsFull bool) error {
	inScan := map[int64]bool{}
	for i := 0; scanIsFull && i < len(scanned) && len(inScan)*maxPerLane < s.cfg.BatchSize; i++ {
		inScan[scanned[i].Lane] = true
	}
	if !scanIsFull || len(inScan)*maxPerLane >= s.cfg.BatchSize || s.policy.down() {
		s.sweep = sweep{}
		return nil
	}
	if time.Since(s.sweep.rewoundAt) < maxPassTime {
		return nil
	}
	s.sweep.rewind()
	found := map[int64]bool{}
	for page := 0; page < sweepsPerPass && !s.sweep.isAtEnd && len(found) < maxDueLanes; page++ {
		err := s.sweep.advance(ctx, s.relay, s.destination, func(row driver.OutboxEntry) bool {
			if !inScan[row.Lane] {
				found[row.Lane] = true
				s.due.add(row.Lane)
			}
			return len(found) < maxDueLanes
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitRetry reports whether another scan is needed because the pass has skipped rows of delayed lanes (lanes that wait
// after a temporary failure). It first waits until their next retry, or until it is time to look for new messages.
func (s *sender) awaitRetry(ctx context.Context) bool {
	if len(s.delayed.lanes) == 0 {
		return s.delayed.rows > 0
	}
	return retry.Sleep(ctx, min(time.Until(s.delayed.retryAt), s.cfg.PollInterval))
}

// outcome is the result of sending a batch.
type outcome struct {
	driver.OutboxResult
	leased    []int          // the buckets that this relay got
	published map[int64]bool // by id
	stopped   map[int64]bool // lanes of which the pass must send no more
	missing   bool           // another relay has sent some rows, or has recorded their rejection
	pause     time.Duration  // how long to wait before the next call of the broker
}

// done reports whether a row is to be removed from the pass: it was published, its lane has stopped, or another relay
// has its bucket. The row must be in one of the batch's buckets.
func (o *outcome) done(row driver.OutboxEntry) bool {
	return o.published[row.ID] || o.stopped[row.Lane] || !slices.Contains(o.leased, row.Bucket())
}

// sendBatch leases the buckets of a batch, publishes its rows, and records the results in the database. It returns only
// database errors.
func (s *sender) sendBatch(ctx context.Context, batch []driver.OutboxEntry) (*outcome, error) {
	s.pauses.readIfMissed(ctx)
	// A stop must not interrupt the lease, or the buckets could stay leased until it expires.
	storeCtx, cancel := retry.Outlast(ctx, settleGrace)
	defer cancel()
	s.policy.timeout = s.publishTimeout()
	lease := driver.OutboxLease{
		Destination: s.destination, For: s.policy.timeout * 3 / 2,
		Token: 1 + rand.Int64N(math.MaxInt64), //nolint:gosec // G404: it only has to be unique.
	}
	expires := time.Now().Add(lease.For)
	var leased driver.OutboxBatch
	if err := s.call(storeCtx, s.destination, func(ctx context.Context) (err error) {
		leased, err = s.store.LeaseOutbox(ctx, lease, batch)
		return err
	}); err != nil {
		return nil, err
	}
	out := &outcome{leased: leased.Buckets, published: map[int64]bool{}, stopped: map[int64]bool{}}
	if len(leased.Buckets) == 0 {
		return out, nil
	}
	s.expected.remove(leased.Rows)
	rows := make([]*driver.OutboxRecord, len(leased.Rows))
	read := make(map[int64]bool, len(batch))
	for i := range leased.Rows {
		rows[i] = &leased.Rows[i]
		read[leased.Rows[i].ID] = true
	}
	for _, row := range batch {
		if !read[row.ID] && slices.Contains(leased.Buckets, row.Bucket()) {
			// Another relay may have recorded a rejection for the row, so the rest of its lane must wait.
			out.stopped[row.Lane] = true
			out.missing = true
		}
	}
	s.publishWaves(ctx, rows, out)

	// Giving up would send the batch again, so settling is retried while the lease lasts.
	for backoff := (retry.Backoff{Most: time.Second}); ; {
		err := s.call(storeCtx, s.destination, func(ctx context.Context) error { return s.store.SettleOutbox(ctx, lease, out.OutboxResult) })
		if err == nil || time.Now().After(expires) || !backoff.Sleep(storeCtx) {
			return out, err
		}
	}
}

// publishWaves publishes one message of each lane at a time. A publisher may fail one message of a call
// and accept a later one, so a call with two messages of a lane could reorder them.
func (s *sender) publishWaves(ctx context.Context, rows []*driver.OutboxRecord, out *outcome) {
	publishCtx, cancel := retry.Outlast(ctx, publishGrace)
	defer cancel()
	// The last wave starts early enough to time out before the lease expires.
	lastStart := time.Now().Add(s.policy.timeout / 10)
	for first := true; len(rows) > 0 && s.active(ctx) && (first || time.Now().Before(lastStart)); first = false {
		var wave []*driver.OutboxRecord
		wave, rows = splitWave(rows, &s.delayed)
		started := time.Now()
		result := s.publish(publishCtx, wave)
		took := time.Since(started)
		for _, row := range result.confirmed {
			out.Published = append(out.Published, row.ID)
			out.published[row.ID] = true
			s.delayed.confirmed(row.Lane)
		}
		if len(result.confirmed) > 0 {
			s.health.published(ctx, s.destination, len(result.confirmed), s.delayed.failing())
			// The destination has backed off more than once, and now works again.
			if outageHasEnded := s.policy.backoff.Tries() > 1; outageHasEnded {
				s.delayed.retryNow()
			}
			s.policy.succeeded(took)
		}
		if len(result.refused) > 0 {
			s.policy.answered(took)
			s.refuse(ctx, result.refused, took, out)
		}
		if publishCtx.Err() != nil { // The stop has interrupted the call, so its failures say nothing about the messages.
			return
		}
		if len(result.delayed) > 0 {
			s.delay(ctx, result, took, out)
		}
		if len(result.failed) > 0 {
			s.failed(ctx, result, took, out)
			return
		}
		if out.pause > 0 {
			return
		}
		if len(result.confirmed) < len(wave) {
			rows = slices.DeleteFunc(rows, func(row *driver.OutboxRecord) bool { return out.stopped[row.Lane] })
		}
	}
}

// delay makes the lanes with a temporary failure wait. The whole destination pauses only if the call shows
// a new outage: the broker has answered for no message, and these lanes were not known to fail.
func (s *sender) delay(ctx context.Context, result published, took time.Duration, out *outcome) {
	first := result.delayed[0]
	isRetry := s.delayed.has(first.row.Lane)
	// A message can itself break the connection, or be too large to arrive in time.
	failedAlone := len(result.delayed)+len(result.failed)+len(result.refused) == 1
	// Unsure means that no answer came, so the broker may or may not have the message.
	if failedAlone && first.Status == adapter.Unsure && s.policy.atFault(first.row, result.err) {
		s.refuse(ctx, []refusal{{first.row, result.err}}, took, out)
		return
	}
	var throttle time.Duration
	var failing, unsure bool
	othersWork := true // every failure is known to concern only a part of the destination
	for _, f := range result.delayed {
		out.stopped[f.row.Lane] = true
		s.delayed.add(f.row.Lane, f.Result)
		if f.Status == adapter.Throttled {
			throttle = cmp.Or(f.Wait, retry.HalfJitter(maxThrottlePause))
		} else {
			failing = true
		}
		othersWork = othersWork && f.OthersWork
		unsure = unsure || f.Status == adapter.Unsure
	}
	if throttle > 0 {
		s.health.throttled(ctx, s.destination, throttle)
	}
	if failing {
		s.delayed.rest(took)
		s.health.unavailable(ctx, s.destination, result.err)
	}
	if unsure && !isRetry {
		s.policy.unanswered(len(result.confirmed), took)
	}
	switch answered := len(result.confirmed)+len(result.refused) > 0; {
	case answered, isRetry, othersWork: // This is no new outage, so only the delayed lanes wait.
	case failing:
		out.pause = s.policy.backoff.Next()
	default: // All messages were throttled.
		out.pause = min(throttle, maxThrottlePause)
	}
}

// failed applies the policy to the failed rows of a call of Publish.
func (s *sender) failed(ctx context.Context, result published, took time.Duration, out *outcome) {
	if len(result.refused) > 0 {
		return // The error describes the rows with a known reason. The next call shows what is wrong with the others.
	}
	for _, row := range result.failed {
		s.delayed.forget(row.Lane)
	}
	row := result.failed[0]
	switch verdict, delay := s.policy.failed(result.failed, result.err); verdict {
	case sendSingly: // The policy has reduced the batch size to 1, and the rows stay in the pass.
	case refused:
		s.refuse(ctx, []refusal{{row, result.err}}, took, out)
	case outage:
		out.pause = delay
		out.stopped[row.Lane] = true
		s.health.unavailable(ctx, s.destination, result.err)
	}
}

// refuse records that the broker has rejected rows. Each row uses up an attempt, and blocks its lane until its retry.
func (s *sender) refuse(ctx context.Context, rows []refusal, took time.Duration, out *outcome) {
	for _, row := range rows {
		s.delayed.forget(row.Lane)
		s.health.refused(s.destination, row.OutboxRecord, row.reason)
		r := driver.OutboxRefusal{ID: row.ID, Error: row.reason.Error(), RetryIn: retryDelay(row.Attempts, took)}
		out.stopped[row.Lane] = true
		if out.Refused == 0 { // OutboxResult has the first rejection in fields of its own.
			out.Refused = r.ID
			out.Error = r.Error
			out.RetryIn = r.RetryIn
		} else {
			out.AlsoRefused = append(out.AlsoRefused, r)
		}
	}
	if first := rows[0]; first.Attempts == 0 {
		s.log.LogAttrs(ctx, slog.LevelWarn, "outbox: the broker refused a message; it holds its lane until a retry succeeds",
			slog.Int64("id", first.ID), slog.Int("others", len(rows)-1), slog.Any("error", first.reason))
	}
}
