package job

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/loop/pause"
)

func quietEnv() Env {
	return Env{Consumer: "billing", Log: slog.New(slog.DiscardHandler), Gate: pause.New(pause.Config{})}
}

// crashTable has the heartbeats of other Runs, and the marks of one message by fingerprint.
type crashTable struct {
	driver.CrashCounter
	runs  []driver.RunRecord
	marks map[string]int
}

func (c *crashTable) Beat(context.Context, string, driver.RunRecord) ([]driver.RunRecord, error) {
	return c.runs, nil
}

func (c *crashTable) EndRuns(_ context.Context, _ string, ids ...string) error {
	c.runs = slices.DeleteFunc(c.runs, func(run driver.RunRecord) bool { return slices.Contains(ids, run.ID) })
	return nil
}

func (c *crashTable) MarkStart(_ context.Context, claim driver.Claim) (int, error) {
	c.marks[string(claim.Fingerprint)]++
	return c.marks[string(claim.Fingerprint)], nil
}

func (c *crashTable) UnmarkStart(_ context.Context, claim driver.Claim, all bool) error {
	c.marks[string(claim.Fingerprint)]--
	if all {
		delete(c.marks, string(claim.Fingerprint))
	}
	return nil
}

func startGuard(t *testing.T, table *crashTable) *CrashGuard {
	t.Helper()
	guard := NewCrashGuard(CrashGuardConfig{Env: quietEnv(), Store: table, MaxCrashes: 3, Workers: 2, BatchSize: 1})
	guard.Start(t.Context())
	return guard
}

// interruptedTable stores a heartbeat, but the stop comes before its response.
type interruptedTable struct {
	crashTable
	stop context.CancelFunc
}

func (c *interruptedTable) Beat(ctx context.Context, _ string, run driver.RunRecord) ([]driver.RunRecord, error) {
	c.runs = append(c.runs, run)
	c.stop()
	return nil, ctx.Err()
}

func TestStopDuringTheFirstHeartbeatIsNoCrash(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	table := &interruptedTable{stop: stop}
	guard := NewCrashGuard(CrashGuardConfig{Env: quietEnv(), Store: table, MaxCrashes: 3, Workers: 2, BatchSize: 1})
	guard.Start(ctx)
	guard.Close(ctx)
	if len(table.runs) > 0 {
		t.Error("the Run's record is left, which the next Run takes for a crash")
	}
}

func TestSuspects(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		silence, later time.Duration // of another Run, and since the guard has noticed that
		deliveries     int
		want           bool
	}{
		"a redelivery after a crash":      {silence: time.Minute, deliveries: 2, want: true},
		"a broker that does not count":    {silence: time.Minute, want: true},
		"a first delivery":                {silence: time.Minute, deliveries: 1},
		"a redelivery long after a crash": {silence: time.Minute, later: 2 * time.Hour, deliveries: 2},
		"a redelivery without a crash":    {silence: 10 * time.Second, deliveries: 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			guard := startGuard(t, &crashTable{runs: []driver.RunRecord{{ID: "other", Age: c.silence}}})
			<-time.After(c.later + time.Millisecond)
			if got := guard.Suspects(GuardedMessage{Claim: new(driver.Claim), Deliveries: c.deliveries, Marks: new(CrashMarks)}); got != c.want {
				t.Errorf("%s is a suspect: %v", name, got)
			}
		})
	}
}

// deliver runs a message of the given age as a worker would, and reports whether it was a suspect.
func deliver(t *testing.T, guard *CrashGuard, age time.Duration, parked driver.Lease) bool {
	t.Helper()
	m := GuardedMessage{Claim: &driver.Claim{Parked: parked}, Created: time.Now().Add(-age), Marks: new(CrashMarks)}
	if !guard.Suspects(m) {
		return false
	}
	s := Suspect{GuardedMessage: m, Run: func(error) error { return nil }, Finished: func() bool { return true }}
	if err := guard.RunSuspect(t.Context(), t.Context(), s); err != nil {
		t.Error(err)
	}
	return true
}

// deliverBacklog delivers 100 messages, oldest first, and returns how many were suspects.
func deliverBacklog(t *testing.T, guard *CrashGuard, parked driver.Lease) (suspects int) {
	t.Helper()
	for i := range 100 {
		if deliver(t, guard, time.Hour-time.Duration(i)*time.Second, parked) {
			suspects++
		}
	}
	return suspects
}

func TestOnlyTheOldestOfABacklogAreSuspects(t *testing.T) { //nolint:paralleltest // Isolation spans the process.
	for _, parked := range []driver.Lease{{}, {ID: 1}} {
		guard := startGuard(t, &crashTable{runs: []driver.RunRecord{{ID: "other", Age: time.Minute}}, marks: map[string]int{}})
		if n := deliverBacklog(t, guard, parked); n != 4 {
			t.Errorf("%d suspects, want two for each worker", n)
		}
		if !deliver(t, guard, 2*time.Hour, parked) {
			t.Error("an older message that comes back late is no suspect")
		}
	}
}

// The culprit is newer than a lasting backlog, and kills each process after ten minutes.
func TestRareCrashesEndUpSuspectingEveryMessage(t *testing.T) { //nolint:paralleltest // Isolation spans the process.
	synctest.Test(t, func(t *testing.T) {
		table := &crashTable{marks: map[string]int{}}
		var suspected []bool
		for _, id := range []string{"first", "second", "third"} {
			table.runs = append(table.runs, driver.RunRecord{ID: id, Age: time.Minute})
			guard := startGuard(t, table)
			deliverBacklog(t, guard, driver.Lease{})
			suspected = append(suspected, deliver(t, guard, time.Minute, driver.Lease{}))
			<-time.After(10 * time.Minute)
			for i := range table.runs {
				table.runs[i].Age += 10 * time.Minute
			}
			guard.beat(t.Context())
		}
		if want := []bool{false, false, true}; !slices.Equal(suspected, want) {
			t.Errorf("it was a suspect: %v, want %v", suspected, want)
		}
	})
}

// A panic stands for the death of the process, because it leaves the marks behind.
func TestMessageThatKeepsCrashingBecomesADeadLetter(t *testing.T) {
	t.Parallel()
	table := &crashTable{marks: map[string]int{}}
	var history []string
	restart := func() {
		defer func() { _ = recover() }()
		err := startGuard(t, table).RunSuspect(t.Context(), t.Context(), Suspect{
			Claim: new(driver.Claim), Marks: new(CrashMarks),
			Log:      slog.New(slog.DiscardHandler),
			Finished: func() bool { return true },
			Run: func(crashed error) error {
				switch {
				case crashed != nil:
					history = append(history, "dead letter")
					return nil //nolint:nilerr // Parking the message has succeeded.
				case slots.TryAcquire(1):
					slots.Release(1)
					history = append(history, "beside others")
				default:
					history = append(history, "alone")
				}
				panic("out of memory")
			},
		})
		if err != nil {
			t.Error(err)
		}
	}
	for range 5 {
		restart()
	}
	if want := []string{"beside others", "alone", "alone", "alone", "dead letter"}; !slices.Equal(history, want) || len(table.marks) > 0 {
		t.Errorf("the message ran %q and has left the marks %v, want %q and none", history, table.marks, want)
	}
}
