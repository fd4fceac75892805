package rabbitmq

import (
	"slices"
	"sync"
	"time"
)

// window is the current prefetch count. It is Config.Prefetch until messages are requeued because of their age.
// Then it is what the process finishes within target, so that they are not requeued again. Its methods may be
// called concurrently.
type window struct {
	most   int
	target time.Duration // from a message's arrival to its ack; 0: the window never changes

	pace pace // can lower it further

	mu    sync.Mutex
	now   int
	late  []time.Time // the last acks that missed the target, at most as many as most
	quick int         // acks within the target since the last late one or change
}

// newWindow sets the target to a quarter of the age at which a message is requeued. That leaves room for doubling
// the window, after which the process briefly holds both the old window and the new one.
func newWindow(cfg *Config) *window {
	return &window{most: cfg.Prefetch, now: cfg.Prefetch, pace: pace{most: cfg.Prefetch}, target: ageLimit(cfg) / 4}
}

func (w *window) size() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return min(w.now, w.pace.limit())
}

// ageBound is the size without pacing.
func (w *window) ageBound() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.now
}

// acked records the ack of a message.
func (w *window) acked(now, arrived time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.target == 0 || now.Sub(arrived) < w.target {
		w.quick++
		return
	}
	w.quick = 0
	w.late = append(w.late[max(len(w.late)+1-w.most, 0):], now)
}

// shrink sets the window to what the handlers have finished in the last period of length target, counting only
// late acks, or to the number of running handlers if that is higher.
// Quick acks do not count: they are of messages that overtook the waiting ones, such as another tenant's.
// If there are neither, the handlers are not the cause, as in a pause, and the window stays.
func (w *window) shrink(now time.Time, running int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	earlier, _ := slices.BinarySearchFunc(w.late, now.Add(-w.target), time.Time.Compare)
	if n := max(len(w.late)-earlier, running); n > 0 {
		w.now = min(n, w.most)
		w.quick = 0
	}
}

// grow doubles the window after a whole window of quick acks, unless a message has already waited for target.
func (w *window) grow(waited time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.quick >= w.now && waited < w.target {
		w.now = min(w.now*2, w.most)
		w.quick = 0
	}
}
