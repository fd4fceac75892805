package cadence

import (
	"context"
	"math"
	"sync"
	"time"
)

// End is the result of a step that ends its loop.
const End time.Duration = math.MinInt64

// Repeat calls step after delay, and again after each delay that step returns, until ctx is canceled or step
// returns End. It returns at once, and owner counts the loop until it has ended. The loop has a goroutine only during a
// step, because a process has many such loops for each part, and they mostly sleep.
func Repeat(ctx context.Context, owner *sync.WaitGroup, delay time.Duration, step func() time.Duration) {
	owner.Add(1)
	l := &loop{step: step, end: owner.Done}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.timer = time.AfterFunc(delay, func() { l.run(ctx) })
	l.unwatch = context.AfterFunc(ctx, l.interrupt)
}

// loop is the state of one call of Repeat. It is ended either by run, or by interrupt if that has stopped the timer.
type loop struct {
	step func() time.Duration
	end  func()

	mu      sync.Mutex
	timer   *time.Timer
	unwatch func() bool
}

func (l *loop) run(ctx context.Context) {
	var delay time.Duration
	for delay == 0 && ctx.Err() == nil {
		delay = l.step()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if delay == End || ctx.Err() != nil {
		l.unwatch()
		l.end()
		return
	}
	l.timer.Reset(delay)
}

func (l *loop) interrupt() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer.Stop() {
		l.end()
	}
}
