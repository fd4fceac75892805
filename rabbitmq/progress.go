package rabbitmq

import "sync"

// progress tracks a stream's acked offsets across channels, because the broker stores no offset for AMQP
// 0.9.1 consumers. Its methods may be called concurrently.
type progress struct {
	mu    sync.Mutex
	next  int64 // all below is done; -1: unknown
	epoch int64
	open  tracker // of the epoch, numbers are offsets + 1
}

func newProgress() *progress { return &progress{next: -1} }

// begin starts an epoch, in which unacked messages are read again. It returns the offset to read from,
// or -1 if that is unknown.
func (p *progress) begin(epoch int64) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.epoch = epoch
	p.open = tracker{}
	return p.next
}

// add records an entry and reports whether it is new. The broker always sends a chunk from its start,
// whatever offset was requested.
func (p *progress) add(e *entry) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	offset := e.message.Position.Offset
	if e.epoch != p.epoch || !e.message.Position.Known {
		return true
	}
	if p.next < 0 {
		p.next = offset
	}
	return offset >= p.next && p.open.add(uint64(offset)+1, e) //nolint:gosec // offsets are not negative
}

// done marks an entry as acked.
func (p *progress) done(e *entry) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if e.epoch != p.epoch || !e.message.Position.Known {
		return
	}
	p.open.done(uint64(e.message.Position.Offset) + 1) //nolint:gosec // as above
	// Numbers are offsets plus one, so upTo is the first unacked offset.
	p.next = max(p.next, int64(p.open.upTo)) //nolint:gosec // as above
}

// position returns the first unacked offset, or -1 if it is unknown.
func (p *progress) position() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.next
}
