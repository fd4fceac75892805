package job

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
)

// This file publishes copies of dead letters to a broker.
//
// The dead letter's row serves as an outbox: the transaction that parks the message also marks a copy as pending, and
// it stays pending until the broker has confirmed it. So an outage of that broker does not stop the consumer, and a
// crash can duplicate a copy but not lose one.

const (
	// batchSize is how many dead letters are leased and published together.
	batchSize = 20
	// maxFailuresInARow is the number of failed sends after which a round ends early, if no send has succeeded in it.
	maxFailuresInARow = 3
	// The delays start at minDelay. They grow to maxOutageDelay for a broker that is down, and to
	// maxRejectedDelay for a message that it rejects.
	minDelay         = time.Second
	maxOutageDelay   = time.Minute
	maxRejectedDelay = time.Hour
	// maxRemembered limits the failed rows and the unrecorded copies in memory.
	maxRemembered = 10_000
)

// CopierConfig configures a Copier.
type CopierConfig struct {
	Env
	Store driver.Copier
	// Publish publishes copies of the rows, and returns when the broker has confirmed all.
	Publish func(ctx context.Context, rows []*driver.ParkedRecord) error
	// Interval is the time between two polls, and Timeout limits one call of Publish.
	Interval, Timeout time.Duration
	// OnRound is called after each round that published something or failed to.
	OnRound func(copied, failed int, lastErr error)
}

// Copier is the background job of one Run that publishes the pending copies. It works in rounds, each of which leases
// and publishes one batch.
type Copier struct {
	cfg  CopierConfig
	wake Wake

	// Only Run uses these.
	failed     map[int64]*failure // by row
	copied     int64
	downRounds int // rounds in a row in which the broker took nothing
	downSince  time.Time
	unrecorded []driver.Lease // copies that the broker has confirmed, but the store has not yet recorded
	dbFailures FailureLog
	pacer      retry.PollPacer
	isIdle     bool // the last poll has leased nothing
}

// failure is the history of a row that could not be published.
type failure struct {
	rejections int   // failures that the message has caused
	copied     int64 // Copier.copied at the last failure
}

// round is the result of publishing one batch.
type round struct {
	copied  []driver.Lease
	skipped []driver.Lease
	failed  []failedRow
}

type failedRow struct {
	*driver.ParkedRecord
	err error
}

// NewCopier returns a Copier. Call Run.
func NewCopier(cfg CopierConfig) *Copier {
	return &Copier{cfg: cfg, wake: NewWake(), failed: map[int64]*failure{}, dbFailures: FailureLog{
		Failed:    "inbox: reading dead letters to copy failed",
		Recovered: "inbox: reading dead letters to copy works again",
	}}
}

// Wake says that there is a new dead letter. It may be called concurrently, and on a nil Copier.
func (c *Copier) Wake() {
	if c != nil {
		c.wake.Signal()
	}
}

// Run copies until ctx is canceled. A call of Publish that is in progress then goes on
// until grace is canceled.
func (c *Copier) Run(ctx, grace context.Context) {
	for c.cfg.WaitForDatabase(ctx) {
		delay := c.copyDue(ctx, grace)
		wake := c.wake
		if c.downRounds > 0 {
			wake = nil // A new dead letter is no reason to try the broker sooner.
		}
		// The pacer asks for a rest after expensive polls. A new dead letter does not shorten it, but a backlog skips
		// it.
		rest := c.pacer.Rest(ctx)
		if hasBacklog := delay == 0; !hasBacklog && rest > 0 {
			retry.Sleep(ctx, rest)
			delay -= rest
		}
		retry.SleepOrWake(ctx, delay, wake)
	}
}

// copyDue does one round and returns the time until the next.
func (c *Copier) copyDue(ctx, grace context.Context) time.Duration {
	c.record(ctx, nil)
	// The lease lasts long enough for a failed batch, followed by single sends of some of its messages.
	lease := max(5*c.cfg.Timeout, time.Second)
	until := time.Now().Add(lease)
	callCtx, cancel := context.WithTimeout(ctx, PollTimeout)
	if c.isIdle {
		callCtx = cadence.Periodic(callCtx, c.cfg.Interval)
	}
	rows, err := c.cfg.Store.LeaseCopies(callCtx, driver.CopyRequest{Pacer: &c.pacer, Consumer: c.cfg.Consumer, Limit: batchSize, For: lease})
	cancel()
	c.noteStore(ctx, "lease", err)
	if c.isIdle = err != nil || len(rows) == 0; c.isIdle {
		return cadence.Until(c.cfg.Interval)
	}
	r := c.publish(ctx, grace, rows, until)
	outageDelay := c.rescheduleFailed(ctx, r)
	c.postpone(ctx, r.skipped, 0)
	c.record(ctx, r.copied)
	if n := len(r.failed); n > 0 {
		c.cfg.OnRound(len(r.copied), n, r.failed[n-1].err)
	} else if len(r.copied) > 0 {
		c.cfg.OnRound(len(r.copied), 0, nil)
	}
	switch {
	case c.downRounds > 0:
		return max(outageDelay, minDelay)
	case len(rows) == batchSize:
		return 0
	}
	return c.cfg.Interval
}

// publish sends the rows together. If that fails it sends them one by one, so that a message that the broker rejects
// does not block the others. A row that has failed before goes alone from the start, and so does every row while the
// broker seems to be down. Once ctx is canceled no further single send starts, and grace cancels the send in progress.
func (c *Copier) publish(ctx, grace context.Context, rows []driver.ParkedRecord, leasedUntil time.Time) (r round) {
	var together, single []*driver.ParkedRecord
	for i := range rows {
		if row := &rows[i]; c.failed[row.ID] != nil || c.downRounds > 0 {
			single = append(single, row)
		} else {
			together = append(together, row)
		}
	}
	if len(together) > 1 && c.send(grace, together...) == nil {
		for _, row := range together {
			r.copied = append(r.copied, row.Lease)
		}
	} else {
		single = append(together, single...)
	}
	unexplained := 0 // failures that may be an outage
	for _, row := range single {
		leaseEndsSoon := time.Until(leasedUntil) < c.cfg.Timeout
		brokerSeemsDown := len(r.copied) == 0 && unexplained >= maxFailuresInARow
		if ctx.Err() != nil || leaseEndsSoon || brokerSeemsDown {
			r.skipped = append(r.skipped, row.Lease)
			continue
		}
		switch err := c.send(grace, row); {
		case err == nil:
			r.copied = append(r.copied, row.Lease)
			delete(c.failed, row.ID)
		case grace.Err() != nil:
			r.skipped = append(r.skipped, row.Lease)
		default:
			r.failed = append(r.failed, failedRow{row, err})
			if !errors.Is(err, broker.ErrRejected) {
				unexplained++
			}
		}
	}
	return r
}

func (c *Copier) send(ctx context.Context, rows ...*driver.ParkedRecord) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	return c.cfg.Publish(ctx, rows)
}

// rescheduleFailed postpones the failed rows of a round. If the broker seems to be down, it returns how long to wait.
//
// Not every publisher reports broker.ErrRejected for a message that it rejects. So a failure is also blamed on the
// message if other copies have succeeded in the same round, or since the message last failed. The round in which an
// outage ends is an exception, because its failures may still belong to the outage.
func (c *Copier) rescheduleFailed(ctx context.Context, r round) (outageDelay time.Duration) {
	var outage []driver.Lease
	var first failedRow
	for _, row := range r.failed {
		f := c.failed[row.ID]
		if f == nil {
			if len(c.failed) >= maxRemembered {
				clear(c.failed)
			}
			f = &failure{copied: c.copied}
			c.failed[row.ID] = f
		}
		brokerWorks := len(r.copied) > 0 && c.downRounds == 0
		rejected := errors.Is(row.err, broker.ErrRejected) || brokerWorks || f.rejections > 0 || f.copied != c.copied
		f.copied = c.copied
		if !rejected {
			outage = append(outage, row.Lease)
			if len(outage) == 1 {
				first = row
			}
			continue
		}
		f.rejections++
		if f.rejections == 1 {
			c.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "inbox: a dead letter cannot be copied; retrying with backoff",
				slog.Int64("dead_letter", row.ID), slog.Any("error", row.err))
		}
		c.postpone(ctx, []driver.Lease{row.Lease}, retry.Delay(f.rejections, minDelay, maxRejectedDelay))
	}
	c.copied += int64(len(r.copied))
	switch {
	case len(r.copied) > 0 && c.downRounds > 0:
		c.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "inbox: dead letters are copied again", slog.Duration("paused", time.Since(c.downSince)))
		c.downRounds = 0
	case len(outage) > 0:
		c.downRounds++
		if c.downRounds == 1 {
			c.downSince = time.Now()
			c.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "inbox: dead letters cannot be copied; copying pauses",
				slog.Int64("dead_letter", first.ID), slog.Any("error", first.err))
		}
		outageDelay = retry.Delay(c.downRounds, minDelay, maxOutageDelay)
	}
	c.postpone(ctx, outage, outageDelay)
	return outageDelay
}

// record tells the store that the broker has confirmed these copies. If that fails, the next round tries again. If
// there is no next round, the copies are published twice.
func (c *Copier) record(ctx context.Context, copied []driver.Lease) {
	c.unrecorded = append(c.unrecorded, copied...)
	if len(c.unrecorded) == 0 {
		return
	}
	callCtx, cancel := c.storeContext(ctx)
	defer cancel()
	err := c.cfg.Store.EndCopies(callCtx, c.unrecorded)
	c.noteStore(ctx, "end", err)
	if err == nil || len(c.unrecorded) > maxRemembered {
		c.unrecorded = nil
	}
}

// postpone ends the leases, and makes their copies due after d. If that fails, the leases expire by themselves.
func (c *Copier) postpone(ctx context.Context, leases []driver.Lease, d time.Duration) {
	if len(leases) == 0 {
		return
	}
	callCtx, cancel := c.storeContext(ctx)
	defer cancel()
	c.noteStore(ctx, "postpone", c.cfg.Store.PostponeCopies(callCtx, leases, d))
}

// storeContext returns the context for a call that a stop must not interrupt.
func (c *Copier) storeContext(ctx context.Context) (context.Context, context.CancelFunc) {
	timeout := PollTimeout
	if ctx.Err() != nil {
		timeout = c.cfg.Timeout
	}
	return context.WithTimeout(context.WithoutCancel(ctx), timeout)
}

// noteStore records the result of a call of the store, so that a series of failures is logged only once.
func (c *Copier) noteStore(ctx context.Context, action string, err error) {
	if err != nil {
		err = fmt.Errorf("%s copies: %w", action, err)
	}
	c.dbFailures.Note(ctx, c.cfg.Env, err)
}
