package sourcelink

import (
	"context"
	"sync"
	"time"

	"github.com/ackafter/ackafter/broker"
)

// This file carries the lag of each partition from a source's Describe to its caller, through the context. The
// caller then needs no import of the source's package, and a wrapper that forwards Describe forwards the lag too.

// PartitionLag has the fields of inboxotel.Lag.
type PartitionLag struct {
	Source   string
	Messages int64
	Oldest   time.Time
}

type answerKey struct{}

type answer struct {
	mu   sync.Mutex
	told bool
	lags []PartitionLag
}

// LagOf returns the lag of each partition of source, or else that of its only queue.
func LagOf(ctx context.Context, source broker.Describer) []PartitionLag {
	a := new(answer)
	d := source.Describe(context.WithValue(ctx, answerKey{}, a))
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.told && len(d.Endpoints) == 1 {
		return []PartitionLag{{Source: d.Endpoints[0], Messages: d.Lag}}
	}
	return a.lags
}

// TellLag gives Of the lags of a source's partitions. It calls lags only if ctx comes from Of.
func TellLag(ctx context.Context, lags func() []PartitionLag) {
	a, asked := ctx.Value(answerKey{}).(*answer)
	if !asked {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.told = true
	a.lags = append(a.lags, lags()...)
}
