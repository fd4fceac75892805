package health

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health/workstate"
)

// This file stores what a consumer's Run or a relay reports about itself, and finds other processes that
// use its name for something else.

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
	// Access is told of failed heartbeats.
	Access *Access
	// Package begins the log messages.
	Package string
	// Describe returns at least one instance, without ID and Worker. Several must be a relay's destinations.
	Describe func(ctx context.Context) []driver.Instance
	// OnClash gets the differing group or target that another process uses under an instance's name, and "" when
	// the clash ends.
	OnClash func(own *driver.Instance, other string)
	// Accept has the codes of the findings that an operator has accepted. It may be nil.
	Accept []string
	// OnErased is called before Describe if an erasure has cleared the stored error of a handler. It may be nil.
	OnErased func()
	// DatabaseIsDown keeps an outage from delaying the stop.
	DatabaseIsDown func() bool
	// Failure returns the error with which the Run ends, or nil. It is called at the stop.
	Failure func() error
	// Changed asks for an early heartbeat. It may be nil.
	Changed <-chan struct{}
	// Reported is closed after the first heartbeat, even if that has failed. It may be nil.
	Reported chan<- struct{}
	// Between is work for the time between the heartbeats, once one has succeeded. It returns the time until its next call, and
	// may call Amend. It may be nil.
	Between func(ctx context.Context) time.Duration

	id         string
	swept      time.Time
	saved      []driver.Instance // by the last heartbeat that succeeded
	clashes    map[string]string // by destination
	hasSeenAll bool              // it has compared its group with those of the other consumers
	betweenDue time.Time
}

// Run sends heartbeats until ctx is canceled, and then records the stop.
func (r *Heartbeat) Run(ctx context.Context) { r.RunAndDrain(ctx, ctx) }

// RunAndDrain is Run, but goes on calling Between until draining ends too.
func (r *Heartbeat) RunAndDrain(ctx, draining context.Context) {
	r.id = rand.Text()
	r.clashes = map[string]string{}
	for interval := firstInterval; ctx.Err() == nil; interval = min(2*interval, HeartbeatInterval) {
		started := time.Now()
		if err := r.beat(ctx); err != nil && ctx.Err() == nil {
			r.Access.Note(err)
			r.log(ctx, slog.LevelDebug, "reporting the state of this process failed", err) // The caller reports an outage.
		}
		if r.Reported != nil {
			close(r.Reported)
			r.Reported = nil
		}
		r.wait(ctx, max(interval-time.Since(started), time.Second), r.Changed)
	}
	for draining.Err() == nil {
		r.wait(draining, HeartbeatInterval, nil)
	}
	r.stop(ctx)
}

// wait calls Between for d, or until wake has a signal.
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
	return r.Store.SaveInstances(ctx, r.saved, false)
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
	}
	sweep := r.swept.IsZero() || time.Since(r.swept) > sweepInterval
	err := r.Store.SaveInstances(ctx, own, sweep)
	if err == nil || errors.Is(err, context.Canceled) { // A stop may have interrupted it after its commit.
		r.saved = own
	}
	if err != nil {
		return err
	}
	if sweep {
		r.swept = time.Now()
	}
	if !slices.ContainsFunc(own, func(i driver.Instance) bool { return i.Group != "" || i.Destination != "" }) {
		return nil // It cannot clash.
	}
	consumer := own[0].Consumer
	isNewInGroup := own[0].Group != "" && !r.hasSeenAll // Of two members, the later one sees the other.
	if isNewInGroup {
		consumer = "" // all
	}
	all, err := r.Store.Instances(ctx, consumer)
	if err != nil {
		return err
	}
	if isNewInGroup {
		r.hasSeenAll = true
		r.warnOfOtherName(ctx, &own[0], all)
	}
	for i := range own {
		r.compare(ctx, &own[i], all)
	}
	return nil
}

// checkErased keeps a heartbeat from storing an erased error again.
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

// compare reports a change in what own clashes with.
func (r *Heartbeat) compare(ctx context.Context, own *driver.Instance, all []driver.Instance) {
	var other string
	i := slices.IndexFunc(all, func(o driver.Instance) bool { return own.Clashes(&o) })
	if i >= 0 {
		other = identity(&all[i])
	}
	if other == r.clashes[own.Destination] {
		return
	}
	r.clashes[own.Destination] = other
	r.OnClash(own, other)
	if i >= 0 {
		f := finding(own, &all[i])
		r.Log.LogAttrs(ctx, slog.LevelWarn, r.Package+": check", //nolint:sloglint // The packages are constants.
			slog.String("code", f.Code), slog.String("severity", string(f.Severity)), slog.String("setting", f.Setting),
			slog.String("value", f.Value), slog.String("meaning", f.Meaning), slog.String("advice", f.Advice))
	}
}

// warnOfOtherName logs a finding if a consumer with another name reads one of own's endpoints in own's group.
func (r *Heartbeat) warnOfOtherName(ctx context.Context, own *driver.Instance, all []driver.Instance) {
	for i := range all {
		other := &all[i]
		isOtherMember := other.Live && other.Group == own.Group && other.Consumer != own.Consumer
		if !isOtherMember || !slices.ContainsFunc(own.Endpoints, func(e string) bool { return slices.Contains(other.Endpoints, e) }) {
			continue
		}
		found := []driver.Finding{{
			Code: "split_group", Severity: driver.SeverityWarning, Setting: "group " + own.Group,
			Value:   own.Consumer + " on " + own.Worker + ", and " + other.Consumer + " on " + other.Worker,
			Meaning: "Two consumers read one topic in the same group, so each message reaches only one of them.",
			Advice:  `Give each consumer a group of its own. If they read different clusters, add "split_group" to Config.AcceptFindings.`,
		}}
		AcceptFindings(found, r.Accept)
		LogFindings(ctx, r.Log, r.Package+": check", found)
		return
	}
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
		if r.clashes[own.Destination] != "" {
			r.OnClash(own, "")
		}
	}
	if r.saved == nil || r.DatabaseIsDown() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	if err := r.Store.SaveInstances(ctx, r.saved, false); err != nil {
		r.log(ctx, slog.LevelDebug, "reporting the stop of this process failed", err)
	}
}

func (r *Heartbeat) log(ctx context.Context, level slog.Level, text string, err error) {
	r.Log.LogAttrs(ctx, level, r.Package+": "+text, slog.Any("error", err)) //nolint:sloglint // The callers' texts are constants.
}

// Describe returns the description of a source or a publisher, which need not have one.
func Describe[T any](ctx context.Context, endpoint T) broker.Description {
	if d, ok := any(endpoint).(broker.Describer); ok {
		return d.Describe(ctx)
	}
	return broker.Description{Lag: -1}
}

// identity returns the group of a consumer's instance, or the target of a destination's.
func identity(i *driver.Instance) string {
	if i.Destination != "" {
		return strings.Join(i.Endpoints, ", ")
	}
	return i.Group
}

// finding describes two instances that clash.
func finding(a, b *driver.Instance) driver.Finding {
	f := driver.Finding{Severity: driver.SeverityWarning, Value: identity(a) + " on " + a.Worker + ", and " + identity(b) + " on " + b.Worker}
	if a.Destination != "" {
		f.Code = "shared_destination"
		f.Setting = "targets of destination " + a.Destination
		f.Meaning = "Relays share one outbox table, so each message goes to only one of these targets."
		f.Advice = "Give each target a destination name of its own, or give each service its own tables."
		return f
	}
	f.Code = "shared_consumer"
	f.Setting = "groups of consumer " + a.Consumer
	f.Meaning = "Both groups get every message, but they share the consumer's keys, so each message runs in only one of them."
	f.Advice = "Give each service a consumer name of its own. This is harmless if both are the same service, as during a change of its group."
	return f
}

// InstanceFindings returns one finding for each name under which instances clash.
func InstanceFindings(all []driver.Instance) (found []driver.Finding) {
	for i := range all {
		if n := slices.IndexFunc(all[i:], func(o driver.Instance) bool { return all[i].Clashes(&o) }); n >= 0 {
			if f := finding(&all[i], &all[i+n]); !slices.ContainsFunc(found, func(o driver.Finding) bool { return o.Setting == f.Setting }) {
				found = append(found, f)
			}
		}
	}
	return found
}
