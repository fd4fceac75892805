package rabbitmq

import (
	"context"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/sourcelink"
)

// A demand that passes the prefetch count within rampTime of the last change is still rising, so the next step is larger.
const rampTime = 500 * time.Millisecond

// pace is the prefetch count that follows a consumer's demand, see sourcelink.Demand. Its methods may be called concurrently.
//
// The broker applies a count only to a new AMQP consumer, so the count changes in few, large steps; see channel.followPace.
// For fast handlers and four workers it goes from 8 to about 50 and then to its maximum. It does not fall while the queue is
// empty, but only when messages wait in the source.
type pace struct {
	most int

	mu      sync.Mutex
	demand  func() sourcelink.Demand // nil until a consumer paces itself
	count   int
	changed time.Time
}

// begin follows the caller of Receive, if that paces itself.
func (p *pace) begin(ctx context.Context) {
	demand := sourcelink.Compete(ctx)
	if demand == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.demand == nil {
		p.count = min(demand().Least, p.most)
		p.changed = time.Now()
	}
	p.demand = demand
}

// read returns the demand, and whether the count has changed within rampTime. paced is false if there is no demand to follow.
func (p *pace) read(now time.Time) (d sourcelink.Demand, ramping, paced bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.demand == nil {
		return d, false, false
	}
	return p.demand(), now.Sub(p.changed) < rampTime, true
}

// limit returns the highest prefetch count that the demand allows.
func (p *pace) limit() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.demand == nil {
		return p.most
	}
	return p.count
}

func (p *pace) set(count int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.count = count
	p.changed = time.Now()
}

// fitBeside lowers the count to what fits the memory besides the held messages, because a new AMQP consumer gets a whole count.
func (p *pace) fitBeside(held int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.demand != nil {
		p.count = min(p.count, max(memoryLeft(p.demand(), held), 1))
	}
}

// memoryLeft returns how many messages fit besides the held ones. As in the consumer, the last one may exceed the limit.
func memoryLeft(d sourcelink.Demand, held int) int { return d.Fitting - max(held-1, 0) }

// usage is what a channel has unacked.
type usage struct {
	prefetch int // of the current AMQP consumer
	current  int // its messages
	earlier  int // the messages of canceled consumers, which do not count towards prefetch
}

func (u usage) held() int { return u.current + u.earlier }

// capacity is how many messages the channel can have unacked.
func (u usage) capacity() int { return u.prefetch + u.earlier }

// grownCount returns the count for a new AMQP consumer, if blocked messages or fast handlers leave the workers short of
// messages and a new consumer would help. Otherwise it returns 0.
func grownCount(d sourcelink.Demand, u usage, most int, ramping bool) int {
	blocked := min(d.Blocked, u.held()) // The demand also counts parked messages.
	usable := u.capacity() - blocked
	if u.prefetch >= most || !isClearlyAbove(d.Runnable, usable) {
		return 0
	}
	runnable := d.Runnable * 3 / 2
	if ramping {
		runnable = d.Runnable * 4
	}
	count := min(blocked+runnable, memoryLeft(d, u.held()), most)
	if count < most && !isClearlyAbove(count, usable) {
		return 0
	}
	return count
}

// isClearlyAbove reports whether a exceeds b by a quarter. b may be math.MaxInt.
func isClearlyAbove(a, b int) bool { return a-b > b/4 }
