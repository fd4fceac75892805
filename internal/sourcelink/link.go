package sourcelink

import (
	"context"
	"sync"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/sourcelink/checkpoint"
)

// Link connects one run of a consumer with its source, or with the sources inside a user's wrapper. The consumer puts the Link
// into the context of Receive, and the sources reach it through this package's functions. Set the fields before the first
// Receive. The methods may be called concurrently.
type Link struct {
	// BeginPacing turns on pacing: the consumer then takes only the messages that it can run soon. It returns a
	// function that reports the consumer's Demand. BeginPacing is nil if the user has set a fixed limit. See
	// CompeteForBatches for leastRequest.
	BeginPacing func(leastRequest int) func() Demand
	// SetRoundTrip is set together with BeginPacing. See TellRoundTrip.
	SetRoundTrip func(time.Duration)
	// Sharer is for a source that takes messages back from a busy consumer. See Share.
	Sharer Sharer
	// Keeper stores the sources' offsets in the consumer's database. It is nil if the consumer stores none.
	Keeper checkpoint.Keeper

	// Followers are the sources that want to know of the consumer's pauses.
	Followers Followers
	// Presences are the sources that can leave their consumer group.
	Presences Presences

	buffers sync.Map // of *Buffer
}

// New returns the Link to a source. It finds what the source offers by type assertion; a wrapped source registers in Receive.
func New(source broker.Source) *Link {
	l := new(Link)
	l.Followers.direct, _ = source.(broker.FlowFollower)
	l.Presences.find(source)
	return l
}

type linkKey struct{}

// With returns the context for the source's Receive.
func (l *Link) With(ctx context.Context) context.Context {
	return context.WithValue(ctx, linkKey{}, l)
}

// linkOf returns the Link in ctx. It returns false if Receive was not called by a consumer.
func linkOf(ctx context.Context) (*Link, bool) {
	l, ok := ctx.Value(linkKey{}).(*Link)
	return l, ok
}

// KeeperOf returns the Link.Keeper of the caller of Receive, or nil.
func KeeperOf(ctx context.Context) checkpoint.Keeper {
	if l, ok := linkOf(ctx); ok {
		return l.Keeper
	}
	return nil
}
