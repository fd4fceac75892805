package drivertest

import (
	"fmt"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
)

// The rules about parked messages of so many lanes that no call can look at all.
func turnRules[Tx any]() []storeRule[Tx] {
	return []storeRule[Tx]{
		{name: "due behind many lanes", run: dueBehindMany[Tx], timeout: 3 * ruleTimeout},
		{name: "waiting behind many lanes", run: waitingBehindMany[Tx], timeout: 3 * ruleTimeout},
		{name: "given up before one that waits", run: givenUpBeforeWaiting[Tx], timeout: 3 * ruleTimeout},
		{name: "retry without a time", run: retryWithoutTime[Tx]},
	}
}

// manyHeld parks the messages of many lanes that wait for a time, each with one behind.
func (s *storeSuite[Tx]) manyHeld(lanes int) {
	s.Helper()
	var all []driver.Parked
	for i := range lanes {
		lane := fmt.Sprintf("l%05d", i)
		all = append(all, retry("head of "+lane, lane, time.Hour), waits("next of "+lane, lane))
	}
	s.fill(all...)
}

// enoughLanes are more than what a call may look at of which nothing is known, and
// enoughCalls, how many calls may come before a message that can be leased.
const (
	enoughLanes = 1100
	enoughCalls = 10
)

// A message whose time has come is leased by the next call, however many lanes
// wait for a time. What waits behind it comes with it.
func dueBehindMany[Tx any](s *storeSuite[Tx]) {
	s.parker()
	s.manyHeld(enoughLanes)
	s.lease()
	s.fill(retry("z1", "z", 0), waits("z2", "z"))
	s.finishFed(s.lease("z1", "z2")...)
	s.lease()
}

// A message that waits, and whose way is free although nobody knows, is leased
// within a number of calls; until then Next says that another call is worth it.
func waitingBehindMany[Tx any](s *storeSuite[Tx]) {
	s.parker()
	s.manyHeld(enoughLanes)
	s.fill(retry("z1", "z", time.Hour), waits("z2", "z"))
	s.outside("delete from inbox_parked where message_key = 'z1'")
	for calls := 1; ; calls++ {
		got := s.leaseWith(request())
		if len(got.Rows) > 0 {
			s.wantLeased(got.Rows, "z2")
			return
		}
		if calls == enoughCalls {
			s.Fatalf("after %d calls z2 was not leased", calls)
		}
		if got.Next < 0 || got.Next > 10*time.Second {
			s.Errorf("call %d: z2 was not leased, and the next is due in %v", calls, got.Next)
		}
	}
}

// When the first message of a lane is discarded, or its lease is given back, the
// next call has what can go on, however many lanes wait.
func givenUpBeforeWaiting[Tx any](s *storeSuite[Tx]) {
	s.undertaker()
	s.fill(retry("z1", "z", time.Hour), waits("z2", "z"), waits("z3", "z"))
	s.manyHeld(enoughLanes)
	s.lease()
	s.discard("z1", "")
	rows := s.lease("z2", "z3")
	s.release(rows[0], rows[1])
	s.leaseBriefly("z2", "z3")
	s.pause(20 * time.Millisecond)
	s.finishFed(s.lease("z2", "z3")...)
}

// A message that gets another attempt and has no time, as the first version of
// the tables had them, has been due since it was parked.
func retryWithoutTime[Tx any](s *storeSuite[Tx]) {
	s.parker()
	s.fill(retry("k1", "", time.Hour), retry("k2", "l2", time.Hour), waits("k3", "l2"))
	s.outside("update inbox_parked set next_attempt_at = null")
	for _, k := range []string{"k1", "k2"} {
		if r := s.row(k); r.NextAttempt.IsZero() || !r.NextAttempt.Equal(r.ParkedAt) {
			s.Errorf("%s: next attempt %v, parked at %v; want the same", k, r.NextAttempt, r.ParkedAt)
		}
	}
	if r := s.row("k3"); !r.NextAttempt.IsZero() {
		s.Errorf("a message that waits has the time %v", r.NextAttempt)
	}
	s.finishFed(s.lease("k1", "k2", "k3")...)
}
