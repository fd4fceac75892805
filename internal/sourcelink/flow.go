package sourcelink

import (
	"context"
	"slices"
	"sync"

	"github.com/ackafter/ackafter/broker"
)

// This file finds the sources that the loop has to notify of a pause.
//
// A user's wrapper of a source may hide broker.FlowFollower. On RabbitMQ a pause would then use up
// the messages' delivery limit. So that source also registers through the context of Receive, which wrappers pass on.

// Followers holds the sources of one Run. The zero value is ready for Start.
type Followers struct {
	direct broker.FlowFollower

	mu      sync.Mutex
	wrapped []broker.FlowFollower
}

type followersKey struct{}

// Start returns the context for the source's Receive.
func (f *Followers) Start(ctx context.Context, source broker.Source) context.Context {
	if direct, ok := source.(broker.FlowFollower); ok {
		f.direct = direct
		return ctx
	}
	return context.WithValue(ctx, followersKey{}, f)
}

// RegisterFollower adds a source, which must be a pointer, to the Run that calls its Receive through a wrapper, if any.
func RegisterFollower(ctx context.Context, source broker.FlowFollower) {
	f, ok := ctx.Value(followersKey{}).(*Followers)
	if !ok {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Contains(f.wrapped, source) {
		f.wrapped = append(f.wrapped, source)
	}
}

// Set calls SetFlow of each source.
func (f *Followers) Set(flow broker.Flow) {
	if f.direct != nil {
		f.direct.SetFlow(flow)
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, source := range f.wrapped {
		source.SetFlow(flow)
	}
}
