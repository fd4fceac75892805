package drivertest

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
)

// purgeRules test driver.Purger, which deletes expired keys in two phases. It first marks rows, that is, records them
// in a horizon: the highest position and event time among the purged keys of a source. It deletes them in a later step.
func purgeRules[Tx any]() []storeRule[Tx] {
	return []storeRule[Tx]{
		{name: "purge what is past its window", run: purgePast[Tx]},
		{name: "purge in small steps", run: purgeSteps[Tx]},
		{name: "purge raises the horizon before it deletes", run: markBeforeDelete[Tx]},
		{name: "horizons only rise", run: horizonsRise[Tx]},
		{name: "one purger at a time", run: onePurger[Tx]},
		{name: "purge skips locked rows", run: purgeLocked[Tx]},
		{name: "purge of an expiry that was changed", run: purgeChanged[Tx]},
		{name: "expiry edge", levels: true, run: expiryEdge[Tx]},
	}
}

// eventTime returns the event time that function from gives to the message at a position. Each position is one second
// later.
func eventTime(position int64) time.Time {
	return time.Date(2024, 5, 6, 7, 8, 9, 0, time.UTC).Add(time.Duration(position) * time.Second)
}

// from returns the claim of a message at a position of a source. Its key expires after a millisecond.
func from(source string, position int64) driver.Claim {
	c := claim(fmt.Sprintf("%s/%d", source, position))
	c.Source = source
	c.Position = broker.At(position)
	c.EventTime = eventTime(position)
	c.Retention = time.Millisecond
	return c
}

func (s *storeSuite[Tx]) step(r driver.PurgeRequest) driver.PurgeStep {
	s.Helper()
	step, err := s.Store.Purge(s.ctx, r)
	if err != nil {
		s.Fatalf("Purge: %v", err)
	}
	return step
}

// purge runs steps without a grace period until nothing is left, and returns the number of deleted
// rows.
func (s *storeSuite[Tx]) purge() (deleted int) {
	s.Helper()
	s.pause(20 * time.Millisecond) // Let the keys expire that function from has made.
	for range 1000 {
		step := s.step(driver.PurgeRequest{Limit: 100})
		deleted += step.Deleted
		if !step.Left && !step.Busy {
			return deleted
		}
	}
	s.Fatal("the purge does not end")
	return deleted
}

// handled claims, handles and commits each message, one after the other.
func (s *storeSuite[Tx]) handled(cs ...driver.Claim) {
	s.Helper()
	for _, c := range cs {
		s.handle(c, nil)
	}
}

// horizon returns the horizon of a consumer's source, or the zero value.
func (s *storeSuite[Tx]) horizon(consumer, source string) inbox.Horizon {
	s.Helper()
	all, err := s.Store.Horizons(s.ctx, consumer)
	if err != nil {
		s.Fatalf("Horizons: %v", err)
	}
	for _, h := range all {
		if h.Consumer != consumer {
			s.Errorf("Horizons of %q has one of %q", consumer, h.Consumer)
		}
		if h.Source == source {
			return h
		}
	}
	return inbox.Horizon{}
}

// wantHorizon checks the horizon of a source of the consumer "billing".
func (s *storeSuite[Tx]) wantHorizon(source string, position broker.Position, at time.Time) {
	s.Helper()
	if h := s.horizon("billing", source); h.Position != position || !h.EventTime.Equal(at) {
		s.Errorf("horizon of %q: position %v, event time %v; want %v, %v", source, h.Position, h.EventTime, position, at)
	}
}

// A purge deletes the expired rows of every consumer and tenant, and records them in the horizons. It keeps rows that
// have not expired yet, never expire, or have an unexpired lease.
func purgePast[Tx any](s *storeSuite[Tx]) {
	forever := from("orders", 20)
	within := from("orders", 21)
	leased := from("orders", 22)
	lapsed := from("orders", 23)
	forever.Retention = 0
	within.Retention = time.Hour
	other := from("orders", 5)
	tenant := from("orders", 6)
	other.Consumer = "shipping"
	tenant.Tenant = "t1"
	s.handled(forever, within, leased, lapsed, other, tenant, from("orders", 7), from("payments", 3))
	hold := func(c driver.Claim, like string) {
		s.outside("update inbox set status = 'processing', token = 1, lease_until = (select e from (select max(expires_at) as e from inbox where message_key = '" +
			like + "') as x) where message_key = '" + c.MessageKey + "'")
	}
	hold(leased, within.MessageKey)
	hold(lapsed, from("orders", 7).MessageKey)
	if n := s.purge(); n != 5 {
		s.Errorf("%d rows were deleted, want 5", n)
	}
	for _, c := range []driver.Claim{forever, within, leased} {
		s.wantRow(c.Key, true)
	}
	for _, c := range []driver.Claim{lapsed, other, tenant, from("orders", 7), from("payments", 3)} {
		s.wantRow(c.Key, false)
	}
	s.wantHorizon("orders", broker.At(23), eventTime(23))
	s.wantHorizon("payments", broker.At(3), eventTime(3))
	s.wantHorizon("", broker.Position{}, eventTime(23))
	if h := s.horizon("shipping", "orders"); h.Position != broker.At(5) || time.Since(h.UpdatedAt).Abs() > time.Hour {
		s.Errorf("horizon of another consumer: %+v", h)
	}
	all, err := s.Store.Horizons(s.ctx, "")
	if err != nil || len(all) != 5 || all[0].Consumer != "billing" || all[0].Source != "" || all[4].Source != "orders" || all[4].Consumer != "shipping" {
		s.Errorf("Horizons of all: %+v, %v", all, err)
	}
	s.outside("update inbox set lease_until = expires_at where message_key = '" + leased.MessageKey + "'")
	if n := s.purge(); n != 1 {
		s.Errorf("%d rows were deleted when the lease was over, want 1", n)
	}
	s.wantRow(leased.Key, false)
	s.wantRow(within.Key, true)
}

// A step deletes at most Limit rows. An invalid request is an error.
func purgeSteps[Tx any](s *storeSuite[Tx]) {
	p := s.Store
	for i := range int64(25) {
		s.handled(from("orders", i))
	}
	s.pause(20 * time.Millisecond)
	marked := 0
	deleted := 0
	steps := 0
	for ; steps < 100; steps++ {
		step := s.step(driver.PurgeRequest{Limit: 10})
		deletedAndMarked := step.Deleted > 0 && step.Marked > 0
		if step.Deleted > 10 || deletedAndMarked {
			s.Fatalf("a step of 10 rows: %+v", step)
		}
		marked = marked + step.Marked
		deleted = deleted + step.Deleted
		if !step.Left {
			if step.Wait >= 0 {
				s.Errorf("nothing is going to expire, but there will be more to do in %v", step.Wait)
			}
			break
		}
	}
	if deleted != 25 || marked < 25 || steps < 6 {
		s.Errorf("%d rows marked, %d deleted in %d steps", marked, deleted, steps)
	}
	for _, r := range []driver.PurgeRequest{{}, {Limit: -1}, {Limit: 1, Grace: -1}} {
		if step, err := p.Purge(s.ctx, r); err == nil {
			s.Errorf("Purge of %+v: %+v, no error", r, step)
		}
	}
}

// The purge marks a row one grace period after its expiry, and deletes it one grace period after the
// mark. So the horizon rises before the row is deleted.
func markBeforeDelete[Tx any](s *storeSuite[Tx]) {
	c := from("orders", 7)
	s.handled(c)
	s.pause(20 * time.Millisecond)
	const long = time.Hour
	almost := func(d time.Duration) bool { return d > long-time.Minute && d <= long }
	step := s.step(driver.PurgeRequest{Limit: 10, Grace: long})
	if step.Marked != 0 || step.Deleted != 0 || step.Left || !almost(step.Wait) {
		s.Errorf("a step before the grace is over: %+v", step)
	}
	s.wantHorizon("orders", broker.Position{}, time.Time{})
	if step := s.step(driver.PurgeRequest{Limit: 10}); step.Marked != 1 || step.Deleted != 0 || !step.Left {
		s.Errorf("the step that records: %+v", step)
	}
	s.wantHorizon("orders", broker.At(7), eventTime(7))
	s.wantRow(c.Key, true)
	for range 3 {
		step := s.step(driver.PurgeRequest{Limit: 10, Grace: long})
		if step.Deleted != 0 || step.Left || !almost(step.Wait) {
			s.Errorf("a step before the grace after the mark is over: %+v", step)
		}
	}
	s.wantRow(c.Key, true)
	if n := s.purge(); n != 1 {
		s.Errorf("%d rows were deleted, want 1", n)
	}
	s.wantRow(c.Key, false)
}

// The position and the event time of a horizon rise independently. They never fall, even if lower rows
// are purged later.
func horizonsRise[Tx any](s *storeSuite[Tx]) {
	s.handled(from("orders", 10))
	s.purge()
	low := from("orders", 3)
	late := from("orders", 4)
	bare := from("orders", 5)
	late.EventTime = eventTime(50)
	bare.EventTime = time.Time{}
	bare.Position = broker.Position{}
	s.handled(low, bare)
	s.purge()
	s.wantHorizon("orders", broker.At(10), eventTime(10))
	s.handled(late)
	s.purge()
	s.wantHorizon("orders", broker.At(10), eventTime(50))
	s.wantHorizon("", broker.Position{}, eventTime(50))
	high := from("orders", 11)
	high.EventTime = time.Time{}
	s.handled(high)
	s.purge()
	s.wantHorizon("orders", broker.At(11), eventTime(50))
}

// Only one purger works at a time. The others get Busy until nothing is left to purge or the first purger has stopped.
// No row is counted twice.
func onePurger[Tx any](s *storeSuite[Tx]) {
	p := s.Store
	var cs []driver.Claim
	for i := range int64(60) {
		cs = append(cs, from("orders", i))
	}
	b := s.begin(cs...)
	for i := range cs {
		s.work(b, i, cs[i].MessageKey, nil)
	}
	s.commit(b)
	s.pause(20 * time.Millisecond)
	if step := s.step(driver.PurgeRequest{Limit: 10, Worker: "a"}); step.Busy || !step.Left {
		s.Errorf("the first step: %+v", step)
	}
	if step := s.step(driver.PurgeRequest{Limit: 10, Worker: "b"}); !step.Busy || step.Deleted != 0 || step.Marked != 0 {
		s.Errorf("a step of another purger: %+v, want busy", step)
	}
	var deleted atomic.Int64
	var all sync.WaitGroup
	for range 3 {
		all.Go(func() {
			for { // The rule's deadline ends this loop if the purge never finishes.
				step, err := p.Purge(s.ctx, driver.PurgeRequest{Limit: 10, Worker: "a"})
				if err != nil {
					s.Errorf("Purge: %v", err)
					return
				}
				deleted.Add(int64(step.Deleted))
				if step.Busy {
					s.pause(5 * time.Millisecond)
				} else if !step.Left {
					return
				}
			}
		})
	}
	all.Wait()
	if n := deleted.Load(); n != 60 {
		s.Errorf("%d rows were deleted, want 60", n)
	}
	if step := s.step(driver.PurgeRequest{Limit: 10, Worker: "b"}); step.Busy {
		s.Error("nothing is left, but another purger gets busy")
	}
}

// The purge skips a locked row, and deletes it later.
func purgeLocked[Tx any](s *storeSuite[Tx]) {
	if s.h.OneWriter {
		s.Skip("the database has one writer: no other transaction can hold a lock")
	}
	s.handled(from("orders", 1), from("orders", 2), from("orders", 3))
	s.pause(20 * time.Millisecond)
	b := s.begin(from("orders", 2))
	s.want(b, 0, inbox.FirstAttempt)
	if n := s.purge(); n != 2 {
		s.Errorf("%d rows were deleted, want the 2 unlocked ones", n)
	}
	b.Abort()
	s.wantRow(from("orders", 2).Key, true)
	if n := s.purge(); n != 1 {
		s.Errorf("%d rows were deleted later, want 1", n)
	}
}

// If a row's expiry is moved back to a time that the purge has already marked, the row is still recorded in the horizon
// before it is deleted.
func purgeChanged[Tx any](s *storeSuite[Tx]) {
	s.handled(from("orders", 1), from("orders", 2))
	s.outside("create table earlier as select expires_at from inbox where message_key = 'orders/1'")
	s.purge()
	for i, at := range []int64{30, 31} {
		late := from("orders", at)
		late.Retention = time.Hour
		s.handled(late)
		s.outside("update inbox set expires_at = (select expires_at from earlier) where message_key = '" + late.MessageKey + "'")
		if i == 0 {
			if n := s.purge(); n != 1 {
				s.Errorf("%d rows were deleted, want 1", n)
			}
			s.wantHorizon("orders", broker.At(at), eventTime(at))
		}
	}
	s.purge()
	s.wantHorizon("orders", broker.At(31), eventTime(31))
	// The same holds if the new expiry lies among rows that are marked but not yet deleted.
	s.handled(from("orders", 40), from("orders", 41))
	s.pause(20 * time.Millisecond)
	if step := s.step(driver.PurgeRequest{Limit: 10}); step.Marked != 2 {
		s.Errorf("the step that records: %+v", step)
	}
	among := from("orders", 45)
	among.Retention = time.Hour
	s.handled(among)
	s.outside("update inbox set expires_at = (select e from (select max(expires_at) as e from inbox where message_key = 'orders/40') as x) where message_key = 'orders/45'")
	if n := s.purge(); n != 3 {
		s.Errorf("%d rows were deleted, want 3", n)
	}
	s.wantHorizon("orders", broker.At(45), eventTime(45))
	s.wantCount(0, "select count(*) from inbox")
}

// A key that expires during concurrent claims and a purge is claimed as new exactly once.
func expiryEdge[Tx any](s *storeSuite[Tx]) {
	p := s.Store
	const claimers = 20
	for round := range int64(3) {
		key := fmt.Sprint("edge", round)
		old := from("orders", round)
		old.MessageKey = key
		old.Retention = 50 * time.Millisecond
		s.handled(old)
		fresh := from("orders", 1000+round)
		fresh.MessageKey = key
		fresh.Retention = time.Hour
		stop := make(chan struct{})
		purging := async(func() error {
			for {
				select {
				case <-stop:
					return nil
				default:
				}
				if _, err := p.Purge(s.ctx, driver.PurgeRequest{Limit: 10}); err != nil {
					return err
				}
			}
		})
		var all sync.WaitGroup
		for range claimers {
			all.Go(func() { s.claimUntilDone(fresh) })
		}
		all.Wait()
		close(stop)
		if err := <-purging; err != nil {
			s.Errorf("Purge: %v", err)
		}
		s.wantEffects(key, 2) // One for the old message, and one for the new.
		if r := s.lookup(fresh.Key); r.Position != fresh.Position {
			s.Errorf("the row of %s is that of position %v", key, r.Position)
		}
	}
}

// claimUntilDone repeats the claim until the key's row has the position of c. If a claim gets the key, claimUntilDone
// does the work and commits.
func (s *storeSuite[Tx]) claimUntilDone(c driver.Claim) {
	for s.ctx.Err() == nil {
		b, err := s.Store.Begin(s.ctx, []driver.Claim{c}, options())
		if errors.Is(err, inbox.ErrInFlight) {
			continue
		}
		if err != nil {
			s.Errorf("Begin: %v", err)
			return
		}
		e := b.Entries()[0]
		switch {
		case e.Outcome == inbox.Replay && e.Stored.Position == c.Position:
			b.Abort()
			return
		case e.Claimed():
			if e.Behind != nil {
				s.Errorf("a later event is behind %+v", e.Behind)
			}
			err := s.tryWork(s.ctx, b, 0, c.MessageKey, nil)
			if err == nil {
				err = b.Commit(s.ctx)
			}
			b.Abort()
			if err == nil {
				return
			}
			if s.Store.Classify(err) != driver.ClassContention {
				s.Errorf("work: %v", err)
				return
			}
		default:
			b.Abort()
			s.pause(5 * time.Millisecond)
		}
	}
}
