package dbwatch

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/internal/health/findings"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/schema/tables"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

const (
	// interval is the time between two samples. While they fail, it doubles up to maxInterval.
	interval    = 10 * time.Second
	maxInterval = time.Minute
	timeout     = 5 * time.Second
	// deniedDelay is how long a Monitor leaves out the server's views after a rejection, which the server logs.
	deniedDelay = time.Hour
)

// Config configures a Monitor.
type Config struct {
	// Reader selects the tables whose row-level security matters.
	Reader tables.Reader
	// Accept has the codes of the findings that an operator has accepted. They are only logged.
	Accept []string
	Log    *slog.Logger
	// Package begins the log messages.
	Package string
	// CheckedAtStart says that the caller logs the row-level security that exists at the start.
	CheckedAtStart bool
	// Unlogged removes the findings that another Monitor of the process has just logged. It may be nil.
	Unlogged func([]driver.Finding) []driver.Finding
}

// State is what a Monitor knows.
type State struct {
	// Restricted names the reader's tables on which row-level security restricts the role, since RestrictedSince.
	Restricted      []string
	RestrictedSince time.Time
	// Hold is nil unless something holds back vacuum for unusually long.
	Hold *Hold
}

// Monitor samples the database for one consumer or relay, and logs the changes. Its methods may be called concurrently.
// A nil *Monitor finds nothing.
type Monitor struct {
	store Store
	cfg   Config
	state atomic.Pointer[State] // nil before the first sample

	mu       sync.Mutex // held during a sample
	runs     int
	due      time.Time
	deniedAt time.Time
	timeline timeline
}

// New returns nil if p is nil. It does not use the database.
func New(p Provider, cfg Config) *Monitor {
	if p == nil {
		return nil
	}
	return &Monitor{store: p.watched(), cfg: cfg}
}

// State returns the result of the last sample, without what was accepted. It is zero while no Run is in progress, and
// does not use the database.
func (m *Monitor) State() (s State) {
	if m == nil {
		return s
	}
	last := m.state.Load()
	if last == nil {
		return s
	}
	if !slices.Contains(m.cfg.Accept, RowSecurityCode) {
		s.Restricted = slices.Clone(last.Restricted)
		s.RestrictedSince = last.RestrictedSince
	}
	if last.Hold != nil && !slices.Contains(m.cfg.Accept, VacuumCode) {
		s.Hold = new(*last.Hold)
	}
	return s
}

// Run takes samples until ctx is canceled. Concurrent calls share them. A failure keeps the last state.
func (m *Monitor) Run(ctx context.Context) {
	if m == nil {
		return
	}
	m.countRuns(1)
	defer m.countRuns(-1)
	for delay := time.Duration(0); retry.Sleep(ctx, delay); {
		switch err := m.sampleIfDue(ctx); {
		case errors.Is(err, errors.ErrUnsupported):
			return
		case err == nil:
			delay = interval
		case ctx.Err() == nil: // The caller reports an outage.
			m.log(ctx, slog.LevelDebug, "checking for long transactions and row-level security failed", slog.Any("error", err))
			delay = min(max(2*delay, interval), maxInterval)
		}
	}
}

func (m *Monitor) countRuns(change int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.runs += change
	if m.runs == 0 {
		m.state.Store(nil)
		m.due = time.Time{}
	}
}

func (m *Monitor) sampleIfDue(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	started := time.Now()
	if started.Before(m.due) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	withHolder := started.Sub(m.deniedAt) >= deniedDelay
	sample, err := m.store.Sample(ctx, withHolder)
	if denied := err; withHolder && sqlstate.IsDenied(denied) {
		if sample, err = m.store.Sample(ctx, false); err == nil {
			m.deniedAt = started
			m.logFinding(ctx, UncheckedFinding(denied))
		}
	}
	if err != nil {
		return err
	}
	m.due = started.Add(interval)
	next := new(State)
	last := m.state.Load()
	m.noteRestrictions(ctx, &sample, last, next)
	m.noteHold(ctx, &sample, last, next)
	m.state.Store(next)
	return nil
}

// noteRestrictions fills in next. last is nil for the first sample.
func (m *Monitor) noteRestrictions(ctx context.Context, sample *Sample, last, next *State) {
	next.Restricted = slices.DeleteFunc(sample.Restricted, func(name string) bool { return tables.Named(name).Readers&m.cfg.Reader == 0 })
	next.RestrictedSince = time.Now()
	var known []string
	switch {
	case last != nil:
		known = last.Restricted
		if slices.Equal(known, next.Restricted) {
			next.RestrictedSince = last.RestrictedSince
		}
	case m.cfg.CheckedAtStart:
		known = next.Restricted
	}
	for _, name := range next.Restricted {
		if !slices.Contains(known, name) {
			m.logFinding(ctx, RowSecurityFinding(name))
		}
	}
	if len(known) > 0 && len(next.Restricted) == 0 {
		m.log(ctx, slog.LevelInfo, "row-level security no longer restricts this role")
	}
}

// noteHold is like noteRestrictions.
func (m *Monitor) noteHold(ctx context.Context, sample *Sample, last, next *State) {
	var known *Hold
	if last != nil {
		known = last.Hold
	}
	h := sample.hold(m.timeline.observe(sample))
	if h != nil && sample.isUnusual(h) {
		next.Hold = h
	}
	switch {
	case next.Hold == nil && known != nil:
		m.log(ctx, slog.LevelInfo, "vacuum is no longer held back")
	case next.Hold != nil && (known == nil || known.subject() != h.subject()):
		m.logFinding(ctx, h.Finding())
	}
}

func (m *Monitor) logFinding(ctx context.Context, f driver.Finding) {
	found := []driver.Finding{f}
	findings.Accept(found, m.cfg.Accept)
	if m.cfg.Unlogged != nil {
		found = m.cfg.Unlogged(found)
	}
	findings.Log(ctx, m.cfg.Log, m.cfg.Package+": check", found)
}

func (m *Monitor) log(ctx context.Context, level slog.Level, text string, attrs ...slog.Attr) {
	m.cfg.Log.LogAttrs(ctx, level, m.cfg.Package+": "+text, attrs...) //nolint:sloglint // The callers' texts are constants.
}
