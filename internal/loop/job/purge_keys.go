package job

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
)

// The purgers delete expired keys and old dead letters in the background. The store decides which rows to delete, and
// the purgers decide when.

const (
	// busyFactor times KeyPurger.Every is the wait while another process is purging.
	busyFactor = 3
	// KeyPurger.Every divided by idleDivisor is the minimum wait when nothing is left, so that keys that expire one by
	// one are deleted together.
	idleDivisor = 10
)

// KeyPurger deletes the expired keys of all consumers. Each consumer runs one, and so does idempotency.Middleware.Purge.
type KeyPurger struct {
	Env
	Store driver.Purger

	// Every, Limit, Grace and MinPause are the settings of inbox.Purge.
	Every    time.Duration
	Limit    int
	Grace    time.Duration
	MinPause time.Duration
	// FirstDelay is the wait before the first step.
	FirstDelay time.Duration

	// OnStep is called after each step that changed something or failed. It may be nil.
	OnStep func(step driver.PurgeStep, took time.Duration, err error)
	// OnBacklog is called after every step, with whether it failed or left work to this process. It may be nil.
	OnBacklog func(behind bool)
}

// Start starts a loop of owner that purges until ctx is canceled. A failed step does not pause the consumer, whose own
// claims notice an outage.
//
//nolint:gosec // G404: the random numbers are no secrets.
func (k KeyPurger) Start(ctx context.Context, owner *sync.WaitGroup) {
	// Several Runs of one process need different names.
	request := driver.PurgeRequest{Limit: k.Limit, Grace: k.Grace, Worker: k.Worker + "#" + strconv.FormatUint(uint64(rand.Uint32()), 16)}
	failures := FailureLog{Failed: "inbox: expired keys cannot be purged", Recovered: "inbox: expired keys are purged again"}
	deleted := 0
	var round driver.PurgeRound
	// A step first records expired keys as about to be purged (Marked), and a later step deletes them. Busy means that
	// another process is purging, and Left that there is more to do now.
	cadence.Repeat(ctx, owner, k.FirstDelay, func() time.Duration {
		if !k.WaitForDatabase(ctx) {
			return cadence.End
		}
		start := time.Now()
		stepCtx := ctx
		if !round.Unfinished {
			stepCtx = cadence.Periodic(ctx, k.Every/idleDivisor)
		}
		step, err := round.Step(stepCtx, k.Store, request, StatementTimeout)
		took := time.Since(start)
		if err != nil && ctx.Err() != nil {
			return cadence.End
		}
		if k.OnStep != nil && (step.Marked+step.Deleted > 0 || err != nil) {
			k.OnStep(step, took, err)
		}
		if k.OnBacklog != nil {
			k.OnBacklog(err != nil || k.leavesBacklog(step))
		}
		failures.Note(ctx, k.Env, err)
		deleted += step.Deleted
		if deleted > 0 && err == nil && (step.Busy || !step.Left) {
			k.Log.LogAttrs(ctx, slog.LevelDebug, "inbox: expired keys purged", slog.Int("keys", deleted))
			deleted = 0
		}
		return k.delayAfter(step, took, err)
	})
}

// leavesBacklog reports whether this process has yet to catch up with the expired keys. step.Left alone does not say
// that, because it stays true while keys keep expiring.
func (k KeyPurger) leavesBacklog(step driver.PurgeStep) bool {
	recordedTheNewest := step.Marked > 0 && step.Marked < k.Limit
	return step.Left && !step.Busy && !recordedTheNewest
}

// delayAfter returns the time until the next step. While work is left it is at least as long as the
// last step, so that the purge uses at most half of one connection's time. Otherwise it ends on a tick, at which the
// purgers of a process share one step.
func (k KeyPurger) delayAfter(step driver.PurgeStep, took time.Duration, err error) time.Duration {
	switch {
	case err != nil:
		return retry.HalfJitter(max(k.Every, took))
	case step.Busy:
		return cadence.Extend(busyFactor*retry.HalfJitter(k.Every), k.Every)
	case step.Left:
		return max(k.MinPause, took)
	// Wait is the time until the next known work. It is negative if no key will expire.
	case step.Wait < 0, step.Wait >= k.Every && took <= k.Every:
		return cadence.Extend(retry.HalfJitter(k.Every), k.Every)
	}
	return cadence.Extend(retry.HalfJitter(max(k.Every/idleDivisor, took, min(step.Wait, k.Every))), k.Every/idleDivisor)
}
