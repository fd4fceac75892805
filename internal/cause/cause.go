// Package cause carries the message or request that a handler is handling in its context. The loop
// and the HTTP middleware set it, and the outbox reads it.
package cause

import (
	"context"

	"github.com/ackafter/ackafter/broker"
)

// Cause is the message or request that is being handled.
type Cause struct {
	Tenant, Consumer, MessageKey string
	// Headers hold its trace context, if it has one.
	Headers broker.Headers
}

type contextKey struct{}

// With returns a context that carries c.
func With(ctx context.Context, c Cause) context.Context {
	return context.WithValue(ctx, contextKey{}, c)
}

// From returns the Cause of ctx, or the zero value.
func From(ctx context.Context) Cause {
	c, _ := ctx.Value(contextKey{}).(Cause)
	return c
}
