package apptest

import (
	"sync/atomic"
	"time"
)

// clock is the test's clock. It starts at a whole second of real time, and only Advance moves it. Its methods may be called
// concurrently.
type clock struct{ micros atomic.Int64 }

func newClock() *clock {
	c := new(clock)
	c.micros.Store(time.Now().Truncate(time.Second).UnixMicro())
	return c
}

// Now implements applink.Harness. The result has no monotonic reading.
func (c *clock) Now() time.Time { return time.UnixMicro(c.micros.Load()) }

func (c *clock) advance(micros int64) { c.micros.Add(micros) }

// until returns how far Advance has to go until t. A time with a monotonic reading comes from time.Now, so it counts from the
// real clock.
func (c *clock) until(t time.Time) time.Duration {
	if t != t.Round(0) { // Equal would ignore the monotonic reading.
		return time.Until(t)
	}
	return t.Sub(c.Now())
}

// Now returns the time by the test's clock, which is also the result of ackafter.Now in handlers and requests. The clock starts
// at the real time, and only Advance moves it. Now is safe for concurrent use.
func (h *Harness) Now() time.Time { return h.link.Now() }
