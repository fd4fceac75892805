package cron

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/primitives"
	"github.com/ackafter/ackafter/internal/retry"
)

const (
	// readInterval is the longest time between two reads of the schedules. They show what other processes or a restore have changed.
	readInterval = 10 * time.Second
	// callTimeout limits one call of the store.
	callTimeout = 30 * time.Second
)

// Config configures a Scheduler. All fields but Clock are required.
type Config struct {
	Store driver.Schedules
	Log   *slog.Logger
	// Job returns the outbox row of a slot of the named schedule.
	Job func(name string, slot Slot) (driver.OutboxRecord, error)
	// Added is called after jobs have been committed. It must not block.
	Added func()
	// Clock replaces the database's clock, for package apptest.
	Clock func() time.Time
}

// Scheduler makes the slots of all schedules of a process. Its methods may be called concurrently.
type Scheduler struct {
	cfg     Config
	started chan struct{} // tells Run that a schedule was started

	mu       sync.Mutex
	declared []*Declaration
	dueAt    map[string]time.Time // the next slot of each stored schedule, by the process's clock
	lastSlot map[string]time.Time // the latest slot of each stored schedule that is known to have got a job
}

// NewScheduler returns a Scheduler without schedules.
func NewScheduler(cfg Config) *Scheduler {
	return &Scheduler{cfg: cfg, started: make(chan struct{}, 1), lastSlot: map[string]time.Time{}}
}

// Start stores a schedule or its change, adds the jobs of the slots that it has missed, and hands it to Run. The error is a
// driver.ErrRegistration if the stored schedule differs and d cannot change it. Start may be repeated after any error.
func (s *Scheduler) Start(ctx context.Context, d *Declaration) error {
	_, now, err := s.list(ctx)
	if err != nil {
		return err
	}
	stored, err := s.advance(ctx, d, now, func(stored *driver.Schedule) error { return d.applyTo(stored, now) })
	if err != nil {
		return err
	}
	if last := stored.Versions[len(stored.Versions)-1]; d.isOutdatedIn(&stored) {
		s.cfg.Log.WarnContext(ctx, "ackafter: a later release has changed a schedule, and this process follows that change; to change it back, set a new CronConfig.From",
			slog.String("schedule", d.name), slog.String("expression", last.Expression), slog.String("zone", last.Zone))
	}
	defer primitives.Notify(s.started)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.declared = append(s.declared, d)
	return nil
}

// Run makes each slot when it is due, until ctx is canceled. It waits out failures of the database, and returns those that
// need an operator.
func (s *Scheduler) Run(ctx context.Context) error {
	backoff := retry.Backoff{Most: readInterval}
	for wait := readInterval; retry.SleepOrWake(ctx, wait, s.started); {
		untilNext, err := s.MakeSlots(ctx)
		switch {
		case err == nil:
			backoff.Reset()
			wait = min(untilNext, readInterval)
		case ctx.Err() != nil:
		case driver.IsSetupError(err):
			return err
		default:
			if backoff.Tries() == 0 {
				s.cfg.Log.WarnContext(ctx, "ackafter: advancing the schedules failed; retrying", slog.Any("error", err))
			}
			wait = backoff.Next()
		}
	}
	return nil
}

// never is the time until the next slot if no schedule has been started.
const never = time.Duration(1<<63 - 1)

// MakeSlots adds the jobs of the slots that are due, and returns the time until the next slot. A schedule that fails does
// not stop the others.
func (s *Scheduler) MakeSlots(ctx context.Context) (untilNext time.Duration, err error) {
	s.mu.Lock()
	declared := s.declared
	s.mu.Unlock()
	if len(declared) == 0 {
		return never, nil
	}
	all, now, err := s.list(ctx)
	if err != nil {
		return 0, err
	}
	untilNext = never
	var failures []error
	for _, d := range declared {
		// A restore can remove a schedule or its change. Both are then stored again, if that is still possible.
		lacksChange := func(stored *driver.Schedule) bool { return !d.isKnownTo(stored, now) && d.canChange(stored) }
		i := slices.IndexFunc(all, func(stored driver.Schedule) bool { return stored.Name == d.name })
		if i >= 0 && all[i].NextSlot.After(now) && !lacksChange(&all[i]) {
			untilNext = min(untilNext, all[i].NextSlot.Sub(now))
			continue
		}
		stored, err := s.advance(ctx, d, now, func(stored *driver.Schedule) error {
			if lacksChange(stored) {
				return d.applyTo(stored, now)
			}
			return nil
		})
		if err != nil {
			failures = append(failures, fmt.Errorf("schedule %q: %w", d.name, err))
			continue
		}
		// The transaction has taken time, so a real clock is read again at once.
		if untilNext = min(untilNext, stored.NextSlot.Sub(now)); s.cfg.Clock == nil {
			untilNext = 0
		}
	}
	return untilNext, errors.Join(failures...)
}

// list reads all schedules and the time, and updates the results of Overdue and HasSlotAfter.
func (s *Scheduler) list(ctx context.Context) ([]driver.Schedule, time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	all, now, err := s.cfg.Store.List(ctx)
	if err != nil {
		return nil, now, err
	}
	if s.cfg.Clock != nil {
		now = s.cfg.Clock()
	}
	dueAt := make(map[string]time.Time, len(all))
	for _, stored := range all {
		dueAt[stored.Name] = time.Now().Add(stored.NextSlot.Sub(now))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dueAt = dueAt
	for _, stored := range all {
		s.lastSlot[stored.Name] = stored.LastSlot
	}
	return all, now, nil
}

// advance adds the jobs of all slots up to now, in as many transactions as that takes, and returns the schedule. Each
// transaction first passes the locked schedule to change.
func (s *Scheduler) advance(ctx context.Context, d *Declaration, now time.Time, change func(*driver.Schedule) error) (last driver.Schedule, err error) {
	for err == nil && !last.NextSlot.After(now) {
		jobs := driver.SlotJobs{ReplacesWaiting: d.latestOnly}
		callCtx, cancel := context.WithTimeout(ctx, callTimeout)
		err = s.cfg.Store.Advance(callCtx, d.initial(now), func(stored *driver.Schedule) (_ driver.SlotJobs, err error) {
			if err = change(stored); err == nil {
				jobs.Rows, err = s.dueJobs(d, stored, now)
			}
			last = *stored
			return jobs, err
		})
		cancel()
		if err == nil {
			s.mu.Lock()
			s.lastSlot[d.name] = last.LastSlot
			s.mu.Unlock()
		}
		if len(jobs.Rows) > 0 {
			s.cfg.Added()
		}
	}
	return last, err
}

// dueJobs advances a locked schedule, and returns the jobs of the slots that it has passed.
func (s *Scheduler) dueJobs(d *Declaration, stored *driver.Schedule, now time.Time) ([]driver.OutboxRecord, error) {
	due, err := d.advance(stored, now)
	rows := make([]driver.OutboxRecord, len(due))
	for i := 0; i < len(due) && err == nil; i++ {
		rows[i], err = s.cfg.Job(d.name, Slot{At: due[i].UTC(), Zone: due[i].Location().String()})
	}
	return rows, err
}

// HasSlotAfter reports whether a later slot of the named schedule has got a job. It uses the last read of the database.
func (s *Scheduler) HasSlotAfter(name string, slot time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastSlot[name].After(slot)
}

// Overdue returns for each stored schedule how long its next slot has been due without getting a job, or zero. It includes
// the schedules of other programs. It uses the last read of the database, so a value also grows while that is unreachable.
func (s *Scheduler) Overdue() map[string]time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	overdue := make(map[string]time.Duration, len(s.dueAt))
	for name, due := range s.dueAt {
		overdue[name] = max(time.Since(due), 0)
	}
	return overdue
}
