package health

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/schema/tables"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// This file notices two conditions of a PostgreSQL server that cause no error: row-level security that hides
// rows of the tables, and a transaction, standby or replication slot that holds back vacuum.

const (
	// sampleInterval is the time between two samples. While they fail, it doubles up to maxSampleInterval.
	sampleInterval    = 10 * time.Second
	maxSampleInterval = time.Minute
	sampleTimeout     = 5 * time.Second
	// deniedDelay is how long a DatabaseMonitor stops reading the server's statistics views after access was denied.
	// The server logs each denial.
	deniedDelay = time.Hour
)

// DatabaseMonitorConfig configures a DatabaseMonitor.
type DatabaseMonitorConfig struct {
	// Reader says who is monitoring, which selects the tables whose row-level security matters.
	Reader tables.Reader
	// Accept has the codes of the findings that an operator has accepted. They are only logged.
	Accept []string
	Log    *slog.Logger
	// Package is the prefix of the log messages.
	Package string
	// CheckedAtStart means that the caller's start check has logged the existing row-level security, so the first sample
	// does not log it again.
	CheckedAtStart bool
	// DropRepeated removes the findings that another DatabaseMonitor of the process has just logged. It may be nil.
	DropRepeated func([]driver.Finding) []driver.Finding
}

// DatabaseState is what a DatabaseMonitor knows.
type DatabaseState struct {
	// Restricted names the reader's tables on which row-level security restricts the role, since RestrictedSince.
	Restricted      []string
	RestrictedSince time.Time
	// Hold is nil unless something holds back vacuum for unusually long.
	Hold *VacuumHold
}

// DatabaseMonitor samples the database for one consumer or relay, and logs the changes. Its methods may be called concurrently.
type DatabaseMonitor struct {
	store driver.ServerSampler
	cfg   DatabaseMonitorConfig
	state atomic.Pointer[DatabaseState] // nil before the first sample

	mu       sync.Mutex // held during a sample
	runs     int        // the calls of Run in progress
	due      time.Time  // the earliest time for the next sample
	deniedAt time.Time  // when the server last denied access to its statistics views
	timeline timeline   // transaction ids over time, to estimate for how long vacuum has been held back
}

// NewDatabaseMonitor returns a DatabaseMonitor. It does not use the database.
func NewDatabaseMonitor(store driver.ServerSampler, cfg DatabaseMonitorConfig) *DatabaseMonitor {
	return &DatabaseMonitor{store: store, cfg: cfg}
}

// State returns the result of the last sample, without the conditions that an operator has accepted. The result is zero
// while no Run is in progress. State does not use the database.
func (m *DatabaseMonitor) State() (s DatabaseState) {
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

// Run takes samples until ctx is canceled. Concurrent calls share the samples. After a failed sample, the last state
// stays.
func (m *DatabaseMonitor) Run(ctx context.Context) {
	m.countRuns(1)
	defer m.countRuns(-1)
	for delay := time.Duration(0); retry.Sleep(ctx, delay); {
		switch err := m.sampleIfDue(cadence.Periodic(ctx, sampleInterval)); {
		case errors.Is(err, errors.ErrUnsupported):
			return
		case err == nil:
			delay = cadence.Until(sampleInterval)
		case ctx.Err() == nil:
			// The level is low, because the consumer or relay reports an outage itself.
			m.log(ctx, slog.LevelDebug, "checking for long transactions and row-level security failed", slog.Any("error", err))
			delay = min(max(2*delay, sampleInterval), maxSampleInterval)
		}
	}
}

func (m *DatabaseMonitor) countRuns(change int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.runs += change
	if m.runs == 0 {
		m.state.Store(nil)
		m.due = time.Time{}
	}
}

func (m *DatabaseMonitor) sampleIfDue(ctx context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	started := time.Now()
	if started.Before(m.due) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	// The holder is the transaction, slot or standby that holds back vacuum. Finding it needs the statistics views.
	withHolder := started.Sub(m.deniedAt) >= deniedDelay
	sample, err := m.store.SampleServer(ctx, withHolder)
	if withHolder && sqlstate.IsDenied(err) {
		denied := err
		withHolder = false
		if sample, err = m.store.SampleServer(ctx, driver.SampleRestrictions); err == nil {
			m.deniedAt = started
			m.logFinding(ctx, UncheckedFinding(denied))
		}
	}
	if err != nil {
		return err
	}
	m.due = cadence.Next(started, sampleInterval)
	next := new(DatabaseState)
	last := m.state.Load()
	m.noteRestrictions(ctx, &sample, last, next)
	if withHolder {
		m.noteHold(ctx, &sample, last, next)
	}
	m.state.Store(next)
	return nil
}

// noteRestrictions sets the fields of next that describe row-level security, and logs what has changed since last. last
// is nil for the first sample.
func (m *DatabaseMonitor) noteRestrictions(ctx context.Context, sample *driver.ServerSample, last, next *DatabaseState) {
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

// noteHold sets next.Hold if something holds back vacuum for unusually long, and logs what has changed since last.
func (m *DatabaseMonitor) noteHold(ctx context.Context, sample *driver.ServerSample, last, next *DatabaseState) {
	var known *VacuumHold
	if last != nil {
		known = last.Hold
	}
	h := holdOf(sample, m.timeline.observe(sample))
	if h != nil && isUnusual(sample, h) {
		next.Hold = h
	}
	switch {
	case next.Hold == nil && known != nil:
		m.log(ctx, slog.LevelInfo, "vacuum is no longer held back")
	case next.Hold != nil && (known == nil || known.subject() != h.subject()):
		m.logFinding(ctx, h.Finding())
	}
}

func (m *DatabaseMonitor) logFinding(ctx context.Context, f driver.Finding) {
	found := []driver.Finding{f}
	AcceptFindings(found, m.cfg.Accept)
	if m.cfg.DropRepeated != nil {
		found = m.cfg.DropRepeated(found)
	}
	LogFindings(ctx, m.cfg.Log, m.cfg.Package+": check", found)
}

func (m *DatabaseMonitor) log(ctx context.Context, level slog.Level, text string, attrs ...slog.Attr) {
	m.cfg.Log.LogAttrs(ctx, level, m.cfg.Package+": "+text, attrs...) //nolint:sloglint // The callers' texts are constants.
}
