package inbox

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/column"
	"github.com/ackafter/ackafter/internal/heartbeat"
	"github.com/ackafter/ackafter/internal/timestamp"
)

// The limits of driver.WorkState and driver.Instance.
const (
	longWait     = 15 * time.Second
	largeLag     = 1000
	reportedKeys = 20
)

// report sends the heartbeats with the state of this Run, until the stop begins.
func (r *runner[Tx]) report(store driver.InstanceRecorder) {
	var state workState
	reporter := heartbeat.Reporter{
		Store: store, Worker: r.c.cfg.Worker, Log: r.log, Package: "inbox", DatabaseIsDown: r.env().DatabaseIsDown,
		Describe: func(ctx context.Context) []driver.Instance { return []driver.Instance{r.describe(ctx, &state)} },
		OnClash:  func(_ *driver.Instance, group string) { r.health.otherGroup.Store(&group) },
	}
	reporter.Run(r.soft)
}

func (r *runner[Tx]) describe(ctx context.Context, state *workState) driver.Instance {
	c, source := r.c, heartbeat.Describe(ctx, r.src)
	i := driver.Instance{Consumer: c.name, Endpoints: source.Endpoints, Group: source.Group, Lag: source.Lag, Settings: c.settings()}
	i.InFlight, _ = r.queue.Held()
	s := workSample{lag: source.Lag, paused: c.gate.Paused(), patience: longWait}
	s.oldest, _ = r.queue.Oldest()
	var slowest time.Duration
	s.progress, slowest = c.health.progress()
	if s.patience = max(s.patience, 2*slowest); c.cfg.RateLimit > 0 {
		s.patience = max(s.patience, time.Duration(min(2/c.cfg.RateLimit, 1e9)*float64(time.Second)))
	}
	for _, h := range c.Health().Handlers {
		if s.oldest = timestamp.Earliest(s.oldest, h.Since); h.Stuck {
			s.overdue = timestamp.Earliest(s.overdue, h.Since)
		}
		if len(i.Running) < reportedKeys {
			i.Running = append(i.Running, driver.RunningKey{Tenant: h.Tenant, MessageKey: column.Key(h.MessageKey), Since: h.Since})
		}
	}
	i.State, i.Since = state.next(&s)
	return i
}

// settings returns driver.Instance.Settings.
func (c *Consumer[Tx]) settings() []string {
	all := c.cfg.functions()
	switch {
	case c.cfg.PreviousKey != nil:
		return append(all, "Key="+c.key.Definition(), "PreviousKey="+c.cfg.PreviousKey.Definition())
	case c.cfg.ReplacesKey != "":
		return append(all, "ReplacesKey="+c.cfg.ReplacesKey)
	}
	return all
}

// functions names the functions that change what a message is. The database cannot store them.
func (c *Config) functions() (names []string) {
	for name, set := range map[string]bool{"Tenant": c.Tenant != nil, "Fingerprint": c.Fingerprint != nil, "EventTime": c.EventTime != nil, "Filter": c.Filter != nil} {
		if set {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// workSample is what a heartbeat finds. A zero time means none.
type workSample struct {
	oldest   time.Time // since when it has held a message or run a handler
	overdue  time.Time // the start of the oldest handler that has passed its timeout
	progress time.Time // when a message last succeeded
	lag      int64
	paused   bool
	patience time.Duration // how long it may take until a message succeeds
}

// workState derives a driver.WorkState from consecutive samples.
type workState struct {
	state   driver.WorkState
	since   time.Time
	sampled time.Time
	waiting time.Time // since when every sample has found work, and none has succeeded
	resumed time.Time // the last sample in a pause or the first after it
	paused  bool
	behind  bool // the last sample had a large lag
}

func (w *workState) next(s *workSample) (driver.WorkState, time.Time) {
	now := time.Now()
	if s.paused || w.paused {
		w.resumed = now
	}
	if s.oldest.IsZero() {
		w.waiting = time.Time{}
	} else { // Messages that time out are parked and replaced by younger ones, which is no progress.
		w.waiting = timestamp.Latest(timestamp.Latest(timestamp.Earliest(w.waiting, s.oldest), s.progress), w.resumed)
	}
	state, since := driver.Idle, now
	switch {
	case !w.waiting.IsZero() && now.Sub(w.waiting) >= s.patience:
		state, since = driver.Stuck, w.waiting
	case !s.overdue.IsZero():
		state, since = driver.Stuck, s.overdue
	case !s.oldest.IsZero() && now.Sub(s.oldest) >= s.patience:
		state, since = driver.Lagging, timestamp.Latest(s.oldest, w.resumed)
	case s.lag >= largeLag && w.behind:
		state, since = driver.Lagging, w.sampled
	case !s.oldest.IsZero() || s.progress.After(w.sampled):
		state = driver.Working
	case !s.progress.IsZero():
		since = s.progress
	}
	if state != w.state {
		w.state, w.since = state, since
	}
	w.sampled, w.paused, w.behind = now, s.paused, s.lag >= largeLag
	return w.state, w.since
}

// clashWarnings returns the warnings about names that other processes use for something else.
func (h Health) clashWarnings() (all []string) {
	if h.OtherGroup != "" {
		all = append(all, fmt.Sprintf("another process uses this consumer's name in the group %q: each message runs in only one of the groups", h.OtherGroup))
	}
	for _, d := range h.Outbox {
		if d.OtherTarget != "" {
			all = append(all, fmt.Sprintf("another relay sends the destination %q to %s: each message reaches only one of the targets", d.Destination, d.OtherTarget))
		}
	}
	return all
}
