package outbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/internal/relayed"
	"github.com/ackafter/ackafter/internal/retry"
)

const (
	// maxPassTime ends a pass early, so that a busy lane does not delay new messages of other lanes. A
	// pass may also last passPerScan times as long as its scan did.
	maxPassTime = time.Second
	passPerScan = 10
)

// sender publishes the messages of one destination. Only one goroutine uses it at a time.
type sender struct {
	*relay
	destination string
	publisher   broker.Publisher
	opened      bool // the publisher comes from an Opener
	log         *slog.Logger
	policy      *policy
	due         dueLanes                         // which the mover also uses
	target      atomic.Pointer[broker.Publisher] // publisher, for the heartbeat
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

// drain sends messages until a pass leaves nothing that this relay could send now.
func (s *sender) drain(ctx context.Context) {
	backoff := retry.Backoff{Most: maxOutageDelay}
	for s.active(ctx) {
		switch more, err := s.sendPass(ctx); {
		case err != nil && !isSetupError(err): // The next poll ends Run with a setup error.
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
	if s.due.waiting() && !s.policy.down() {
		if err := s.sendDue(ctx); err != nil {
			return false, err
		}
	}
	var rows []driver.OutboxEntry
	started := time.Now()
	if err := s.call(ctx, s.destination, func(ctx context.Context) (err error) {
		rows, err = s.store.ScanOutbox(ctx, s.destination, scanLimit)
		return err
	}); err != nil {
		return false, err
	}
	scanTime := time.Since(started)
	p, until := newPass(rows), time.Now().Add(max(maxPassTime, passPerScan*scanTime))
	for s.active(ctx) {
		batch := p.next(s.policy.limit)
		if len(batch) == 0 {
			s.health.database(ctx, s.destination, nil)
			// Many deleted or held rows make a scan slow. Rest as long as it took, to limit the database's load.
			if !more {
				retry.Sleep(ctx, scanTime)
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
		more = more || out.missing || len(rows) == scanLimit && (len(out.Published) > 0 || out.Refused != 0)
		switch {
		case out.pause > 0:
			// The pass goes on with another lane, in case the fault is the message's.
			more = retry.Sleep(ctx, out.pause)
		case !s.policy.down() && (wasDown || time.Now().After(until) || s.due.waiting()):
			return true, nil
		}
	}
	return more, nil
}

// outcome is what became of a batch.
type outcome struct {
	driver.OutboxResult
	leased    []int          // buckets
	published map[int64]bool // by id
	stopped   map[int64]bool // lanes of which the pass must send no more
	missing   bool           // another relay has sent or refused some rows
	pause     time.Duration  // to wait for the broker
}

// done reports whether a row leaves the pass. The row is in one of the batch's buckets.
func (o *outcome) done(row driver.OutboxEntry) bool {
	return o.published[row.ID] || o.stopped[row.Lane] || !slices.Contains(o.leased, row.Bucket())
}

// sendBatch leases, publishes and settles a batch. The error is the database's.
func (s *sender) sendBatch(ctx context.Context, batch []driver.OutboxEntry) (*outcome, error) {
	// A stop must not interrupt the lease, or the buckets could stay leased until it expires.
	storeCtx, cancel := retry.Outlast(ctx, settleGrace)
	defer cancel()
	lease := driver.OutboxLease{
		Destination: s.destination, For: s.cfg.PublishTimeout * 3 / 2,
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
	rows, read := make([]*driver.OutboxRecord, len(leased.Rows)), make(map[int64]bool, len(batch))
	for i := range leased.Rows {
		rows[i], read[leased.Rows[i].ID] = &leased.Rows[i], true
	}
	for _, row := range batch {
		if !read[row.ID] && slices.Contains(leased.Buckets, row.Bucket()) {
			out.stopped[row.Lane], out.missing = true, true // The row may be refused and still unsent.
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
	lastStart := time.Now().Add(s.cfg.PublishTimeout / 10)
	for first := true; len(rows) > 0 && s.active(ctx) && (first || time.Now().Before(lastStart)); first = false {
		var wave []*driver.OutboxRecord
		wave, rows = splitWave(rows)
		started := time.Now()
		result := s.publish(publishCtx, wave)
		took := time.Since(started)
		for _, row := range result.confirmed {
			out.Published, out.published[row.ID] = append(out.Published, row.ID), true
		}
		if len(result.confirmed) > 0 {
			s.health.published(ctx, s.destination, len(result.confirmed))
			s.policy.succeeded(took)
		}
		if len(result.refused) > 0 {
			s.policy.answered(took)
			s.refuse(ctx, result.refused, took, out)
			rows = slices.DeleteFunc(rows, func(row *driver.OutboxRecord) bool { return out.stopped[row.Lane] })
		}
		if len(result.failed) > 0 {
			if publishCtx.Err() == nil {
				s.failed(ctx, result, took, out)
			}
			return
		}
	}
}

// published is the result of a call of Publish.
type published struct {
	confirmed []*driver.OutboxRecord
	refused   []refusal              // the publisher has named the reason for each
	failed    []*driver.OutboxRecord // all others
	err       error
}

type refusal struct {
	*driver.OutboxRecord
	reason error
}

// publish makes one call of Publish.
func (s *sender) publish(ctx context.Context, rows []*driver.OutboxRecord) (result published) {
	ctx, cancel := context.WithTimeout(relayed.Mark(ctx), s.cfg.PublishTimeout)
	defer cancel()
	messages := make([]*broker.Message, len(rows))
	for i, row := range rows {
		m := outgoing(row, &s.cfg)
		// The row stores only a hash of its lane, and may have waited for longer than the broker's retention.
		m.Lane, m.RetainFromNow = strconv.FormatInt(row.Lane, 16), true
		messages[i] = m
	}
	defer func() {
		if p := recover(); p != nil {
			result = published{failed: rows, err: fmt.Errorf("the publisher panicked: %v", p)}
		}
	}()
	if result.err = s.publisher.Publish(ctx, messages...); result.err == nil {
		return published{confirmed: rows}
	}
	if partial, ok := errors.AsType[broker.PartialError](result.err); ok {
		unconfirmed := partial.Unconfirmed()
		named, _ := errors.AsType[*relayed.RefusedError](result.err)
		for i, row := range rows {
			switch {
			case !slices.Contains(unconfirmed, i):
				result.confirmed = append(result.confirmed, row)
			case named != nil && named.Reasons[i] != nil:
				result.refused = append(result.refused, refusal{row, named.Reasons[i]})
			default:
				result.failed = append(result.failed, row)
			}
		}
	}
	if len(result.failed) == 0 && len(result.refused) == 0 {
		return published{failed: rows, err: result.err}
	}
	return result
}

// failed applies the policy to the failed rows of a call of Publish.
func (s *sender) failed(ctx context.Context, result published, took time.Duration, out *outcome) {
	if len(result.refused) > 0 {
		return // The error is about those. The next call shows what is wrong with the others.
	}
	if pause, throttled := errors.AsType[*relayed.ThrottledError](result.err); throttled {
		out.pause = pause.Wait
		s.health.throttled(ctx, s.destination, pause.Wait)
		return
	}
	row := result.failed[0]
	switch verdict, delay := s.policy.failed(result.failed, result.err, took); verdict {
	case sendSingly:
	case refused:
		s.refuse(ctx, []refusal{{row, result.err}}, took, out)
	case outage:
		out.pause, out.stopped[row.Lane] = delay, true
		s.health.unavailable(ctx, s.destination, result.err)
	}
}

// refuse makes rows use an attempt and hold their lanes.
func (s *sender) refuse(ctx context.Context, rows []refusal, took time.Duration, out *outcome) {
	for _, row := range rows {
		r := driver.OutboxRefusal{ID: row.ID, Error: row.reason.Error(), RetryIn: retryDelay(row.Attempts, took)}
		if out.stopped[row.Lane] = true; out.Refused == 0 {
			out.Refused, out.Error, out.RetryIn = r.ID, r.Error, r.RetryIn
		} else {
			out.AlsoRefused = append(out.AlsoRefused, r)
		}
	}
	if first := rows[0]; first.Attempts == 0 {
		s.log.LogAttrs(ctx, slog.LevelWarn, "outbox: the broker refused a message; it holds its lane until a retry succeeds",
			slog.Int64("id", first.ID), slog.Int("others", len(rows)-1), slog.Any("error", first.reason))
	}
}
