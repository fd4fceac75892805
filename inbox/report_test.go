package inbox_test

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/keyfunc"
)

// reportingStore keeps the reports of one instance.
type reportingStore struct {
	*pausingStore
	mu      sync.Mutex
	reports []driver.Instance
}

func (s *reportingStore) SaveInstances(_ context.Context, instances []driver.Instance, _ bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reports = append(s.reports, instances...)
	return nil
}

func (*reportingStore) Instances(context.Context, string) ([]driver.Instance, error) { return nil, nil }

// after waits, and returns the reports since the previous call. It lets a heartbeat that is due at the end of the
// wait finish, which would otherwise race with whatever the test does next.
func (s *reportingStore) after(d time.Duration) []driver.Instance {
	<-time.After(d)
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	reports := s.reports
	s.reports = nil
	return reports
}

// withReports runs a consumer whose handler takes as long as the start of its key says.
func withReports(t *testing.T, cfg inbox.Config, test func(f *fleet, store *reportingStore)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(newRig(t))
		store := &reportingStore{pausingStore: f.pauses}
		cfg.Logger = slog.New(slog.DiscardHandler)
		c, err := inbox.New(store, "billing", keyfunc.JSON("id"), func(ctx context.Context, tx *fakeTx, m *inbox.Message) error {
			text, _, _ := strings.Cut(m.MessageKey, "_")
			d, _ := time.ParseDuration(text)
			select {
			case <-time.After(d):
				return write(ctx, tx, m)
			case <-ctx.Done():
				return ctx.Err()
			}
		}, &cfg)
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- c.Run(ctx, f.queue.Source()) }()
		store.after(0) // The test begins after the first heartbeat.
		test(f, store)
		stop()
		if <-done != nil || !store.reports[len(store.reports)-1].Stopped {
			t.Errorf("Run failed, or did not report its stop: %+v", store.reports)
		}
	})
}

func wantStates(t *testing.T, reports []driver.Instance, states ...driver.WorkState) driver.Instance {
	t.Helper()
	var got []driver.WorkState
	for i := range reports {
		got = append(got, reports[i].State)
	}
	if got = slices.Compact(got); !slices.Equal(got, states) {
		t.Errorf("the states are %q, want %q", got, states)
	}
	return reports[len(reports)-1]
}

func TestReportedStates(t *testing.T) {
	t.Parallel()
	withReports(t, inbox.Config{Workers: 8}, func(f *fleet, store *reportingStore) {
		t := f.t
		if quiet := store.after(time.Minute); len(quiet) > 8 {
			t.Errorf("%d reports in a minute", len(quiet))
		}
		f.backlog("1ms_", 500, 50)
		wantStates(t, store.after(time.Minute), driver.Working, driver.Idle)

		f.backlog("1s_", 800, 400)
		if last := wantStates(t, store.after(time.Minute), driver.Working, driver.Lagging); last.Lag < 300 || last.Lag > 450 {
			t.Errorf("the lag is %d", last.Lag)
		}
		wantStates(t, store.after(2*time.Minute), driver.Lagging, driver.Working, driver.Idle)

		// Each handler times out and its message is parked. That is no progress.
		hung := time.Now()
		f.backlog("1h_", 200, 200)
		wantStates(t, store.after(45*time.Second), driver.Working, driver.Stuck)
		last := wantStates(t, store.after(20*time.Minute), driver.Stuck)
		if !last.Since.Equal(hung) || len(last.Running) != 8 || !strings.HasPrefix(last.Running[0].MessageKey, "1h_") || last.Endpoints[0] != "memory:orders" {
			t.Errorf("%+v", last)
		}
	})
}

func TestFilteredMessagesAreNoProgress(t *testing.T) {
	t.Parallel()
	hangs := func(m *broker.Message) (bool, error) { return strings.Contains(string(m.Body), "1h_"), nil }
	withReports(t, inbox.Config{Workers: 8, Filter: hangs}, func(f *fleet, store *reportingStore) {
		f.backlog("1h_", 200, 200)
		var reports []driver.Instance
		for range 60 {
			f.publish("filtered")
			reports = append(reports, store.after(time.Second)...)
		}
		wantStates(f.t, reports, driver.Working, driver.Stuck)
	})
}

// No earlier run has shown how long the handler takes.
func TestAHandlerIsStuckOnlyAfterItsTimeout(t *testing.T) {
	t.Parallel()
	cfg := inbox.Config{HandlerTimeout: 15 * time.Minute, Workers: 2}
	withReports(t, cfg, func(f *fleet, store *reportingStore) {
		f.backlog("200s_", 2, 1)
		wantStates(f.t, store.after(11*time.Minute), driver.Working, driver.Idle)
	})
	withReports(t, cfg, func(f *fleet, store *reportingStore) {
		f.publish("1h_hangs")
		wantStates(f.t, store.after(14*time.Minute), driver.Working)
		store.after(2 * time.Minute)
		wantStates(f.t, store.after(10*time.Minute), driver.Stuck)
	})
}

func TestSlowWorkIsNotStuck(t *testing.T) {
	t.Parallel()
	withReports(t, inbox.Config{HandlerTimeout: time.Hour, Filter: func(*broker.Message) (bool, error) { return true, nil }}, func(f *fleet, store *reportingStore) {
		f.publish("2m_first")
		store.after(5 * time.Minute)
		f.publish("2m_second")
		if last := wantStates(f.t, store.after(5*time.Minute), driver.Working, driver.Idle); !slices.Equal(last.Settings, []string{"Filter"}) {
			f.t.Errorf("the settings are %q", last.Settings)
		}
	})
	withReports(t, inbox.Config{RateLimit: 1.0 / 60}, func(f *fleet, store *reportingStore) {
		f.backlog("1ms_", 10, 10)
		if reports := store.after(9 * time.Minute); slices.ContainsFunc(reports, func(i driver.Instance) bool { return i.State == driver.Stuck }) {
			f.t.Errorf("stuck under a rate limit: %+v", reports)
		}
	})
}
