// Package cadence lets the parts of a process share their polls and heartbeats, so that the number of statements does
// not grow with the number of parts.
//
// Each part keeps its own loops and its own state. Sharing has two halves:
//
//   - A loop sleeps until a tick of its interval. The ticks are the same in the whole process, so the loops of all parts
//     wake together. It then calls the store under the context of [Periodic].
//   - The store passes such a call to a [Group], which waits a moment for the calls of the other parts, and answers all
//     of them with one query.
//
// Nothing is cached: the query starts after every call that it answers. The context passes through a wrapper of the
// store, and a store that ignores it is still correct.
package cadence

import (
	"context"
	"math/rand/v2"
	"time"
)

// origin is a tick of every interval. It is random, so that processes that start together do not poll together.
var origin = time.Now().Add(-rand.N(time.Hour)) //nolint:gosec // G404: it is no secret.

// Next returns the first tick of interval after t. It is at most interval later. interval must be positive.
func Next(t time.Time, interval time.Duration) time.Time {
	if !hasTicks(t) {
		return t.Add(interval)
	}
	return t.Add(interval - t.Sub(origin)%interval)
}

// Until returns the time until the next tick of interval.
func Until(interval time.Duration) time.Duration {
	now := time.Now()
	return Next(now, interval).Sub(now)
}

// Extend lengthens a delay that starts now, so that it ends on a tick of interval.
func Extend(delay, interval time.Duration) time.Duration {
	now := time.Now()
	if !hasTicks(now) {
		return delay
	}
	return Next(now.Add(delay), interval).Sub(now)
}

// hasTicks is false for the zero time, and on a simulated clock, whose runs must not depend on the random origin.
func hasTicks(t time.Time) bool { return !t.Before(origin) }

type intervalKey struct{}

// Periodic returns the context for a call that a loop repeats at the ticks of interval, and for which nobody waits. A
// Group may delay that call by a fiftieth of interval, up to 100 ms.
func Periodic(ctx context.Context, interval time.Duration) context.Context {
	return context.WithValue(ctx, intervalKey{}, interval)
}

// Urgent undoes Periodic, for a call that must not be delayed.
func Urgent(ctx context.Context) context.Context { return Periodic(ctx, 0) }

// Interval returns the interval of Periodic, or 0 if ctx does not come from there.
func Interval(ctx context.Context) time.Duration {
	interval, _ := ctx.Value(intervalKey{}).(time.Duration)
	return interval
}
