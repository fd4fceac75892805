package inbox_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/keyfunc"
)

// listingStore is a fakeStore that lists one process.
type listingStore struct {
	*fakeStore
	listed  driver.Instance
	err     error
	hangs   bool
	lookups atomic.Int64
}

func (*listingStore) SaveInstances(context.Context, []driver.Instance, bool) error { return nil }

func (s *listingStore) Instances(ctx context.Context, consumer string) ([]driver.Instance, error) {
	if consumer != "billing" {
		return nil, nil
	}
	s.lookups.Add(1)
	if s.hangs {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return []driver.Instance{s.listed}, s.err
}

func TestParkWarnsWithoutRunParked(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		store    *listingStore
		runs     bool
		poll     time.Duration
		failed   error
		warnings int
		lookups  int64
	}{
		"the last process has stopped": {store: &listingStore{}, warnings: 1, lookups: 2},
		"another process runs":         {store: &listingStore{listed: driver.Instance{Worker: "other", Live: true}}, lookups: 2},
		"this process runs":            {store: &listingStore{}, runs: true},
		"this process does not poll":   {store: &listingStore{listed: driver.Instance{Worker: "this", Live: true}}, runs: true, poll: -1, warnings: 1, lookups: 2},
		"old tables":                   {store: &listingStore{err: inbox.ErrSchemaVersion}, warnings: 1, lookups: 2},
		"the look-up hangs":            {store: &listingStore{hangs: true}, lookups: 2},
		"only dead letters":            {store: &listingStore{}, failed: inbox.Permanent(errSQL)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				c.store.fakeStore = r.store
				consumer, err := inbox.New(c.store, "billing", keyfunc.JSON("id"), write, &inbox.Config{
					Worker: "this", Parking: inbox.Parking{Poll: c.poll}, Logger: slog.New(slog.NewTextHandler(r.logs, nil)),
				})
				if err != nil {
					t.Fatal(err)
				}
				if c.runs {
					done := make(chan error)
					go func() { done <- consumer.RunParked(t.Context()) }()
					t.Cleanup(func() { <-done })
				}
				for i := range 10 {
					<-time.After(10 * time.Second)
					if _, err := consumer.Park(t.Context(), message(fmt.Sprint(i), ""), c.failed); err != nil {
						t.Fatal(err)
					}
				}
				r.wantLogged("calls RunParked", c.warnings)
				if got := c.store.lookups.Load(); got != c.lookups {
					t.Errorf("%d look-ups in 100 s, want %d", got, c.lookups)
				}
			})
		})
	}
}
