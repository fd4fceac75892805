package ackafter_test

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

// idleParts is the number of parts in the tests of this file.
const idleParts = 24

func partName(i int) string { return fmt.Sprint("part", i) }

// pollCounter counts the statements that read parked messages or pauses.
type pollCounter struct{ atomic.Int64 }

func (c *pollCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	if strings.Contains(q.SQL, "inbox_parked") || strings.Contains(q.SQL, "inbox_pauses") {
		c.Add(1)
	}
	return ctx
}

func (*pollCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

// leaseCounter counts the polls of the consumers.
type leaseCounter struct {
	inbox.Store[*sql.Tx]
	polls   atomic.Int64
	polling sync.Map
}

func (s *leaseCounter) Lease(ctx context.Context, r driver.LeaseRequest) (driver.Leased, error) {
	if cadence.Interval(ctx) > 0 {
		s.polling.Store(r.Consumer, nil)
	}
	defer s.polls.Add(1)
	return s.Store.Lease(ctx, r)
}

// Without sharing, there would be more than two statements for each poll of a job.
func TestIdleJobsShareTheirPolls(t *testing.T) {
	t.Parallel()
	var statements pollCounter
	config := must(pgx.ParseConfig(pgtest.Schema(t, pgtest.Server(t)).Address(t)))
	config.Tracer = &statements
	r := newServerRig(t, stdlib.OpenDB(*config))
	store := &leaseCounter{Store: r.store}
	app := must(ackafter.New(inbox.Store[*sql.Tx](store), &ackafter.Config{Logger: r.logger()}))
	for i := range idleParts {
		app.Job(partName(i), note, &ackafter.JobConfig[string]{Inbox: &inbox.Config{Parking: inbox.Parking{Poll: time.Second}}})
	}
	r.start(app)
	r.eventually("every job is idle", func() bool {
		n := 0
		for range store.polling.Range {
			n++
		}
		return n == idleParts
	})
	sent, polls := statements.Load(), store.polls.Load()
	r.eventually("two rounds of polls", func() bool { return store.polls.Load() >= polls+2*idleParts })
	if sent, polls = statements.Load()-sent, store.polls.Load()-polls; sent > polls {
		t.Errorf("%d polls have sent %d statements", polls, sent)
	}
}

// callCounter counts the reads, writes and transactions of a store.
type callCounter struct {
	sqlstore.DB
	calls atomic.Int64
}

func (c *callCounter) Read(ctx context.Context, queries ...sqlstore.Statement) error {
	c.calls.Add(int64(len(queries)))
	return c.DB.Read(ctx, queries...)
}

func (c *callCounter) Write(ctx context.Context, statements ...sqlstore.Statement) error {
	c.calls.Add(int64(len(statements)))
	return c.DB.Write(ctx, statements...)
}

func (c *callCounter) Transact(ctx context.Context, fn func(sqlstore.Runner) error) error {
	c.calls.Add(1)
	return c.DB.Transact(ctx, fn)
}

// sharedStore is a store that many parts call at each tick.
type sharedStore struct {
	*rig
	*sqlstore.Store
	counter *callCounter
}

func newSharedStore(r *rig) *sharedStore {
	counter := &callCounter{DB: r.store.SQLPool().(sqlstore.DB)}
	for i := range idleParts {
		must(0, r.store.Register(r.Context(), driver.Registration{Consumer: partName(i), KeyDefinition: "id", Retention: time.Hour}))
	}
	return &sharedStore{r, sqlstore.New(counter, new(sqlstore.Turns)), counter}
}

// tick makes a periodic call for each part at once. It requires that each gets its own answer, which isRight checks,
// and that they send fewer statements than there are parts.
func (s *sharedStore) tick(what string, isRight func(ctx context.Context, i int, name string) bool) {
	s.Helper()
	before := s.counter.calls.Load()
	var parts sync.WaitGroup
	for i := range idleParts {
		parts.Go(func() {
			if !isRight(cadence.Periodic(s.rig.Context(), time.Minute), i, partName(i)) {
				s.Errorf("%s: part %d has a wrong answer", what, i)
			}
		})
	}
	parts.Wait()
	if n := s.counter.calls.Load() - before; n >= idleParts {
		s.Errorf("%s: %d statements for %d parts", what, n, idleParts)
	}
}

// park stores a message of the part.
func (s *sharedStore) park(part int, state driver.ParkedState, lane string, after time.Duration) {
	ctx := s.rig.Context()
	claim := driver.Claim{Consumer: partName(part), MessageKey: "k", Fingerprint: []byte("f"), Lane: lane, Retention: time.Hour}
	b := must(s.store.Begin(ctx, []driver.Claim{claim}, driver.BeginOptions{LockTimeout: time.Minute}))
	defer b.Abort()
	must(0, b.Park(ctx, 0, driver.Parked{
		Key: claim.Key, Fingerprint: claim.Fingerprint, Lane: lane, State: state, After: after, Reason: driver.ReasonStored,
		Message: &broker.Message{}, Copy: state == driver.ParkedDead,
	}))
	must(0, b.Commit(ctx))
}

func TestPartsShareTheSearchesForWork(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		s := newSharedStore(r)
		s.park(0, driver.ParkedRetry, "", 0)
		s.park(1, driver.ParkedWaiting, "lane", 0)
		s.park(2, driver.ParkedRetry, "lane", time.Hour)
		s.park(3, driver.ParkedDead, "", 0)
		s.tick("count", func(ctx context.Context, i int, name string) bool {
			n := must(s.CountParked(ctx, name, 10))
			return (n.Retry+n.Waiting+n.Dead == 1) == (i <= 3)
		})
		s.tick("lease", func(ctx context.Context, i int, name string) bool {
			leased := must(s.Lease(ctx, driver.LeaseRequest{Consumer: name, Limit: 1, For: time.Hour, Order: driver.Order{Keep: true}}))
			return (len(leased.Rows) == 1) == (i <= 1)
		})
		s.tick("copies", func(ctx context.Context, i int, name string) bool {
			return (len(must(s.LeaseCopies(ctx, driver.CopyRequest{Consumer: name, Limit: 1, For: time.Hour}))) == 1) == (i == 3)
		})
		s.tick("purge", func(ctx context.Context, _ int, name string) bool {
			_, err := s.Purge(ctx, driver.PurgeRequest{Worker: name, Limit: 1})
			return err == nil
		})

		app := r.newApp()
		var destinations []string
		for i := range idleParts {
			destinations = append(destinations, driver.JobDestination(partName(i)))
			if job := app.Job(partName(i), note, &ackafter.JobConfig[string]{AddOnly: true}); i == 0 || i == 11 {
				r.add(job, "text")
			}
		}
		before := s.counter.calls.Load()
		ready := must(s.PollOutbox(r.Context(), destinations, nil))
		slices.Sort(ready)
		if n := s.counter.calls.Load() - before; n != 1 || !slices.Equal(ready, []string{destinations[0], destinations[11]}) {
			r.Errorf("%d statements have found work for %q", n, ready)
		}
	})
}

func TestPartsShareTheirHeartbeats(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(r *rig) {
		s := newSharedStore(r)
		for earlier := range 2 {
			s.tick("beat", func(ctx context.Context, _ int, name string) bool {
				runs := must(s.Beat(ctx, name, driver.RunRecord{ID: "run of " + name}))
				return len(runs) == earlier && (earlier == 0 || runs[0].ID == "run of "+name)
			})
			s.tick("save", func(ctx context.Context, i int, name string) bool {
				return s.SaveInstances(ctx, []driver.Instance{{Consumer: name, ID: "id", Lag: int64(i * earlier)}}, earlier == 0) == nil
			})
		}
		s.tick("instances", func(ctx context.Context, i int, name string) bool {
			all := must(s.Instances(ctx, name))
			return len(all) == 1 && all[0].Lag == int64(i)
		})
		soon := time.Now().Add(time.Hour).Truncate(time.Second)
		s.tick("progress", func(ctx context.Context, i int, name string) bool {
			to := soon.Add(time.Duration(i) * time.Second)
			return must(s.CatchUp(ctx, name, to)).Equal(to)
		})

		must(s.SavePause(r.Context(), driver.Pause{Consumer: "part0", Worker: "w", Reason: "test"}, time.Hour))
		s.tick("pauses", func(ctx context.Context, i int, _ string) bool { return len(must(s.Pauses(ctx, i%2 == 1))) == i%2 })
		checkpoints := s.Checkpoints()
		must(0, checkpoints.Save(r.Context(), "part0", func(driver.CheckpointState) bool { return true }, []driver.CheckpointChange{{Name: "part0", Position: 1}}))
		s.tick("checkpoints", func(ctx context.Context, i int, name string) bool {
			return (len(must(checkpoints.Read(ctx, []string{name})).Rows) == 1) == (i == 0)
		})
		must(0, checkpoints.SaveLoss(r.Context(), &driver.Loss{ID: "loss", Consumer: "part0", Found: time.Now()}))
		s.tick("losses", func(ctx context.Context, i int, name string) bool {
			return (len(must(checkpoints.Losses(ctx, name))) == 1) == (i == 0)
		})
	})
}
