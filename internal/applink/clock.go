package applink

import (
	"context"
	"time"
)

type clockKey struct{}

// WithClock returns a context in which Now calls now.
func WithClock(ctx context.Context, now func() time.Time) context.Context {
	return context.WithValue(ctx, clockKey{}, now)
}

// Now returns the time by the clock of ctx, or else by the real clock.
func Now(ctx context.Context) time.Time {
	if now, ok := ctx.Value(clockKey{}).(func() time.Time); ok {
		return now()
	}
	return time.Now()
}
