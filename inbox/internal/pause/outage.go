package pause

import (
	"log/slog"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/internal/retry"
)

const (
	// firstProbeDelay doubles up to MaxProbeDelay.
	firstProbeDelay = time.Second
	// headStart is how long one origin of probes, the source or the parked table, has before the other.
	// The source usually goes first: all parked messages may be poison.
	headStart = time.Second
	// probeWindow is how long a probe that hangs holds back the next one. It is also how long a pause lasts
	// without a message to probe with, as when another process has handled them all.
	probeWindow = 20 * time.Second
)

// outage is a pause for a dependency of the handler.
type outage struct {
	reason   driver.PauseReason // empty if there is none
	cause    error
	since    time.Time
	ended    time.Time // the previous one
	failures int       // of probes; they also count for an outage that begins just after this one
	// nextProbe is when a probe may start, and nextLease when the parked table is asked for one.
	nextProbe, nextLease time.Time
	notBefore            time.Time // what the dependency has asked for
}

func (o *outage) delay(w Work) time.Duration {
	switch {
	case o.reason == "":
		return 0
	case w == Lease:
		return time.Until(o.nextLease)
	}
	return time.Until(o.nextProbe)
}

func (o *outage) isIdle() bool { return o.reason != "" && time.Since(o.nextProbe) > probeWindow }

func (o *outage) probeIn(d time.Duration) {
	o.nextProbe = time.Now().Add(max(d, time.Until(o.notBefore)))
	o.nextLease = o.nextProbe.Add(headStart)
}

// beginProbe reports whether there is an outage to probe.
func (o *outage) beginProbe() bool {
	if o.reason != "" {
		o.probeIn(probeWindow)
	}
	return o.reason != ""
}

func (o *outage) backOff() {
	o.failures++
	o.probeIn(retry.Step(o.failures, firstProbeDelay, MaxProbeDelay))
}

func (g *Gate) describeOutage() driver.Pause {
	o := &g.outage
	return driver.Pause{Consumer: g.cfg.Consumer, Worker: g.cfg.Worker, Reason: o.reason, Note: o.cause.Error(), Since: o.since}
}

// DependencyDown pauses the consumer, for at least the given time. It reports whether the pause is new.
func (g *Gate) DependencyDown(f Failure, atLeast time.Duration) bool {
	g.mu.Lock()
	if f.Start.Before(g.outage.ended) { // A later message has succeeded meanwhile.
		g.mu.Unlock()
		return false
	}
	g.outage.notBefore = time.Now().Add(max(atLeast, time.Until(g.outage.notBefore)))
	began := g.beginOutage(driver.PauseDependency, f.Err)
	if !began && g.outage.nextProbe.Before(g.outage.notBefore) {
		g.outage.probeIn(0)
	}
	g.mu.Unlock()
	if began {
		g.cfg.Log.Warn("inbox: a dependency is down; the consumer pauses", slog.Any("error", f.Err))
	}
	return began
}

// beginOutage reports whether the outage is new. The caller holds g.mu.
func (g *Gate) beginOutage(reason driver.PauseReason, cause error) bool {
	o := &g.outage
	if o.cause = cause; o.reason != "" {
		return false
	}
	if time.Since(o.ended) > MaxProbeDelay {
		o.failures = 0
	}
	o.reason, o.since = reason, time.Now()
	o.backOff()
	g.update(true)
	return true
}

// Failure is a failed attempt.
type Failure struct {
	Key     driver.Key
	Err     error
	Start   time.Time // of the attempt
	First   bool      // no attempt of the message has failed before
	Request bool      // it was a call of Process
}

// Verdict is what a transaction shows about the handler's dependencies.
type Verdict int

// The verdicts.
const (
	// Inconclusive: no handler ran, or it skipped the message or found it invalid.
	Inconclusive Verdict = iota
	// Held: no handler ran, because the message is behind a parked one.
	Held
	// Failed: the handler failed.
	Failed
	// Succeeded: the handler's work is committed.
	Succeeded
)

// probed takes the result of a probe.
func (g *Gate) probed(v Verdict) {
	if v == Succeeded {
		g.endOutage("inbox: a probe has succeeded; the consumer resumes", func(o *outage) bool { return o.reason != "" })
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	switch o := &g.outage; v {
	case Failed:
		o.backOff()
	case Held: // Further messages of the source would only be parked as well.
		o.probeIn(headStart)
		o.nextLease = o.nextProbe.Add(-headStart)
	default:
		o.probeIn(0)
	}
	g.update(false)
}

// endIdleOutage ends an outage for which there has been no message to probe with.
func (g *Gate) endIdleOutage() {
	g.endOutage("inbox: no message is left to probe with; the consumer resumes", (*outage).isIdle)
}

func (g *Gate) endOutage(text string, when func(*outage) bool) {
	g.mu.Lock()
	o := &g.outage
	if !when(o) {
		g.mu.Unlock()
		return
	}
	length := time.Since(o.since)
	o.reason, o.cause, o.ended, o.notBefore = "", nil, time.Now(), time.Time{}
	g.breaker.reset()
	g.update(false)
	g.mu.Unlock()
	g.cfg.Log.Info(text, slog.Duration("paused", length)) //nolint:sloglint // The callers' texts are constants.
}
