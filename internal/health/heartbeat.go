package health

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// This file stores the heartbeats in which a consumer's Run or a relay reports its state. The operator's tools and the
// other processes read them.

const (
	// HeartbeatInterval is the time between two heartbeats. The first ones come sooner, because sources and publishers
	// connect after the start.
	HeartbeatInterval = 10 * time.Second
	firstInterval     = 2 * time.Second
	sweepInterval     = time.Hour

	describeTimeout = 3 * time.Second
	// saveTimeout outlasts a slow handler that holds SQLite's write lock.
	saveTimeout = driver.InstanceTimeout
	stopTimeout = 2 * time.Second
)

// Heartbeat sends the heartbeats of one Run.
type Heartbeat struct {
	Store  driver.InstanceRecorder
	Worker string
	Log    *slog.Logger
	// Access gets the errors of failed heartbeats, to notice a missing table or privilege.
	Access *Access
	// Package is the prefix of the log messages.
	Package string
	// Describe returns the current state, without ID and Worker: one instance for a consumer, or one for each
	// destination of a relay. The result must not be empty.
	Describe func(ctx context.Context) []driver.Instance
	// OnErased is called before Describe if an erasure has cleared the stored error of a handler. It may be nil.
	OnErased func()
	// DatabaseIsDown reports an outage. The stop is then not recorded, so that the outage does not delay it.
	DatabaseIsDown func() bool
	// Failure returns the error with which the Run ends, or nil. It is called at the stop.
	Failure func() error
	// Changed asks for an early heartbeat. It may be nil.
	Changed <-chan struct{}
	// Reported is closed after the first heartbeat, even if that has failed. It may be nil.
	Reported chan<- struct{}
	// Between is called repeatedly between the heartbeats, once a heartbeat has succeeded. It returns the time until
	// its next call, and may call Amend. It may be nil.
	Between func(ctx context.Context) time.Duration

	id         string
	swept      time.Time
	saved      []driver.Instance // by the last heartbeat that succeeded
	betweenDue time.Time
}

// Run sends heartbeats until ctx is canceled, and then records the stop.
func (r *Heartbeat) Run(ctx context.Context) { r.RunAndDrain(ctx, ctx) }

// RunAndDrain sends heartbeats until ctx is canceled. It then goes on calling Between until draining is canceled too,
// and records the stop.
func (r *Heartbeat) RunAndDrain(ctx, draining context.Context) {
	r.id = rand.Text()
	beatCtx := ctx
	for interval := firstInterval; ctx.Err() == nil; interval = min(2*interval, HeartbeatInterval) {
		started := time.Now()
		if err := r.beat(beatCtx); err != nil && ctx.Err() == nil {
			r.Access.Note(err)
			r.log(ctx, slog.LevelDebug, "reporting the state of this process failed", err) // The caller reports an outage.
		}
		if r.Reported != nil {
			close(r.Reported)
			r.Reported = nil
		}
		due := cadence.Next(started.Add(interval-time.Second), time.Second)
		if interval == HeartbeatInterval {
			due = cadence.Next(started, interval)
		}
		if time.Since(started) > interval/2 { // Slow heartbeats must not follow each other without a pause.
			due = timestamp.Latest(due, time.Now().Add(time.Second))
		}
		r.wait(ctx, time.Until(due), r.Changed)
		beatCtx = ctx
		if !time.Now().Before(due) { // Otherwise someone waits for it.
			beatCtx = cadence.Periodic(ctx, interval)
		}
	}
	for draining.Err() == nil {
		r.wait(draining, HeartbeatInterval, nil)
	}
	r.stop(ctx)
}

// wait waits for d, or until wake has a signal. Meanwhile it calls Between whenever that is due.
func (r *Heartbeat) wait(ctx context.Context, d time.Duration, wake <-chan struct{}) {
	end := time.NewTimer(d)
	defer end.Stop()
	for {
		var due <-chan time.Time
		if r.Between != nil && r.saved != nil {
			due = time.After(time.Until(r.betweenDue))
		}
		select {
		case <-due:
			pause := r.Between(ctx)
			r.betweenDue = time.Now().Add(pause)
			continue
		case <-end.C:
		case <-wake:
		case <-ctx.Done():
		}
		return
	}
}

// Amend stores the last heartbeat of a consumer again, with a change. It does not query the broker. Only Between may call it.
func (r *Heartbeat) Amend(ctx context.Context, change func(*driver.Instance)) error {
	if err := r.checkErased(ctx); err != nil {
		return err
	}
	change(&r.saved[0])
	return r.Store.SaveInstances(ctx, r.saved, driver.NoSweep)
}

func (r *Heartbeat) beat(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	if r.saved == nil { // Do not query the broker for a report that cannot be stored.
		if _, err := r.Store.Instances(ctx, r.id); err != nil {
			return err
		}
	}
	if err := r.checkErased(ctx); err != nil {
		return err
	}
	describeCtx, described := context.WithTimeout(ctx, describeTimeout)
	own := r.Describe(describeCtx)
	described()
	for i := range own {
		own[i].ID = r.id
		own[i].Worker = r.Worker
		own[i].Live = true
		if hasHandlerError(&own[i]) { // A wait would give an erasure more time to come between checkErased and the write.
			ctx = cadence.Urgent(ctx)
		}
	}
	sweep := r.swept.IsZero() || time.Since(r.swept) > sweepInterval
	err := r.Store.SaveInstances(ctx, own, sweep)
	// A stop may have interrupted the write after its commit. A driver can report that with any error, such as a broken connection.
	if err == nil || errors.Is(ctx.Err(), context.Canceled) {
		r.saved = own
	}
	if err != nil {
		return err
	}
	if sweep {
		r.swept = time.Now()
	}
	return nil
}

// checkErased keeps a heartbeat from storing a handler's error again after an erasure of personal data has cleared it.
// If the stored heartbeat has lost its error, it calls OnErased.
func (r *Heartbeat) checkErased(ctx context.Context) error {
	if r.OnErased == nil || r.saved == nil || !hasHandlerError(&r.saved[0]) {
		return nil
	}
	all, err := r.Store.Instances(ctx, r.saved[0].Consumer)
	if slices.ContainsFunc(all, func(i driver.Instance) bool { return i.ID == r.id && i.Error == "" }) {
		r.OnErased()
		r.saved[0].Error = ""
	}
	return err
}

func hasHandlerError(i *driver.Instance) bool {
	return i.Error != "" && (i.State == driver.Failing || i.Reason == workstate.SomeKeepFailing)
}

func (r *Heartbeat) stop(ctx context.Context) {
	for i := range r.saved {
		own := &r.saved[i]
		own.Reason = ""
		own.Error = ""
		if err := r.Failure(); err != nil {
			workstate.Set(own, workstate.Ended(err))
		}
		own.Stopped = true
		own.Running = nil
	}
	if r.saved == nil || r.DatabaseIsDown() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	if err := r.Store.SaveInstances(ctx, r.saved, driver.NoSweep); err != nil {
		r.log(ctx, slog.LevelDebug, "reporting the stop of this process failed", err)
	}
}

func (r *Heartbeat) log(ctx context.Context, level slog.Level, text string, err error) {
	r.Log.LogAttrs(ctx, level, r.Package+": "+text, slog.Any("error", err)) //nolint:sloglint // The callers' texts are constants.
}

// Describe returns the description of a source or a publisher. For one that is no broker.Describer, it returns an empty
// description with an unknown lag.
func Describe[T any](ctx context.Context, endpoint T) broker.Description {
	if d, ok := any(endpoint).(broker.Describer); ok {
		ctx, cancel := context.WithTimeout(ctx, describeTimeout)
		defer cancel()
		return d.Describe(ctx)
	}
	return broker.Description{Lag: -1}
}
