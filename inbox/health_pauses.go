package inbox

import (
	"maps"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

const (
	// postponedTooLong is the wait of a postponed message that causes a warning.
	postponedTooLong = 10 * time.Minute
	// maxPostponed limits the postponed messages that Health knows.
	maxPostponed = 1000
	// postponedGrace is how long after its due time a postponed message still counts. Another process has
	// probably run it by then.
	postponedGrace = time.Minute
)

// pauseTexts describes the pauses that leave a consumer ready.
var pauseTexts = map[PauseReason]string{
	PauseOperator:   workstate.ByOperator,
	PauseDependency: "a dependency of the handler is down",
	PauseBreaker:    "the circuit breaker has tripped",
}

// flowWarnings returns the warnings about pauses and postponed messages.
func (h Health) flowWarnings() (all []string) {
	for _, p := range h.Pauses {
		if text, ok := pauseTexts[p.Reason]; ok {
			all = append(all, "paused since "+p.Since.UTC().Format(time.RFC3339)+": "+text)
		}
	}
	if h.PauseNearWindow {
		all = append(all, "the pause has lasted for half of the window (Config.Retention): a waiting duplicate can run again once its key has expired")
	}
	if h.Postponed > 0 && time.Since(h.PostponedSince) > postponedTooLong {
		all = append(all, "a message has been postponed for more than ten minutes: see `ackafter dead list --state retry --reason postponed`")
	}
	return all
}

func (c *Consumer[Tx]) isNearWindow(p Pause) bool {
	return c.cfg.Retention > 0 && time.Since(p.Since) >= c.cfg.Retention/2
}

// postponedMessages tracks the messages that this process has postponed. It is safe for concurrent use.
type postponedMessages struct {
	mu      sync.Mutex
	waiting map[Key]postponement
	swept   time.Time
}

type postponement struct{ since, due time.Time }

func (p *postponedMessages) note(key Key, since time.Time, delay time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.waiting == nil {
		p.waiting = map[Key]postponement{}
	}
	if time.Since(p.swept) > postponedGrace {
		p.sweep()
	}
	if _, known := p.waiting[key]; known || len(p.waiting) < maxPostponed {
		p.waiting[key] = postponement{since, time.Now().Add(delay)}
	}
}

func (p *postponedMessages) sweep() {
	p.swept = time.Now()
	maps.DeleteFunc(p.waiting, func(_ Key, w postponement) bool { return p.swept.Sub(w.due) > postponedGrace })
}

func (p *postponedMessages) forget(key Key) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.waiting, key)
}

func (p *postponedMessages) fill(h *Health) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sweep()
	h.Postponed = len(p.waiting)
	for _, w := range p.waiting {
		h.PostponedSince = timestamp.Earliest(h.PostponedSince, w.since)
	}
}
