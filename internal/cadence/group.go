package cadence

import (
	"context"
	"sync"
	"time"
)

// The first call of a round waits for the others for its interval divided by gatherDivisor, up to maxGather. A call
// that comes later starts another round.
const (
	gatherDivisor = 50
	maxGather     = 100 * time.Millisecond
)

// Group combines the periodic calls of one operation. It starts no goroutine that outlasts a call. The zero value is
// ready, and may be used concurrently.
type Group[Request, Result any] struct {
	mu        sync.Mutex
	gathering *round[Request, Result] // nil if no round takes further calls
}

// round is one call of the operation. Its first caller runs it.
type round[Request, Result any] struct {
	requests []Request
	cancel   context.CancelFunc

	done        chan struct{} // closed when the fields below are set
	result      Result
	err         error
	interrupted bool // the context of one of the callers has ended it
}

// Do returns the result of calling run with request and, if ctx comes from Periodic, with the requests of the other
// calls that arrive at about the same time. All of them get the same result, and must not change it. They must pass the
// same function, which must not call Do.
//
// If ctx ends, run is canceled, and the other callers repeat it. Do returns only after run has, so a caller's later
// write cannot overtake its request.
func (g *Group[Request, Result]) Do(ctx context.Context, request Request, run func(context.Context, []Request) (Result, error)) (Result, error) {
	if Interval(ctx) == 0 {
		return run(ctx, []Request{request})
	}
	for {
		r := g.takePart(ctx, request, run)
		if !r.interrupted || ctx.Err() != nil {
			return r.result, r.err
		}
	}
}

// takePart adds request to the round that is gathering, or else starts one. It returns the round when that has ended.
func (g *Group[Request, Result]) takePart(ctx context.Context, request Request, run func(context.Context, []Request) (Result, error)) *round[Request, Result] {
	g.mu.Lock()
	if r := g.gathering; r != nil {
		r.requests = append(r.requests, request)
		g.mu.Unlock()
		defer context.AfterFunc(ctx, r.cancel)()
		<-r.done
		return r
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := &round[Request, Result]{requests: []Request{request}, cancel: cancel, done: make(chan struct{})}
	defer close(r.done)
	g.gathering = r
	g.mu.Unlock()

	select {
	case <-time.After(min(Interval(ctx)/gatherDivisor, maxGather)):
	case <-ctx.Done():
	}
	g.mu.Lock()
	g.gathering = nil
	g.mu.Unlock()
	if r.err = ctx.Err(); r.err == nil {
		r.result, r.err = run(ctx, r.requests)
	}
	r.interrupted = r.err != nil && ctx.Err() != nil
	return r
}
