package consume

import (
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/adapter"
)

// StaleAckLog limits the log lines about stale acks, because thousands can come when a generation
// ends. It may be used concurrently.
type StaleAckLog struct {
	mu    sync.Mutex
	count int       // since they were logged
	last  time.Time // logged
}

// Note counts a stale ack. It returns how many to log now, or zero.
func (l *StaleAckLog) Note(now time.Time) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.count++
	if !l.last.IsZero() && now.Sub(l.last) < adapter.LogInterval {
		return 0
	}
	n := l.count
	l.count = 0
	l.last = now
	return n
}
