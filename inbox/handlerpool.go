package inbox

import (
	"sync"
	"sync/atomic"
	"time"
)

// handlerPool owns the goroutines that run the handlers of one Run.
type handlerPool struct {
	idle    chan func()  // unbuffered: idle goroutines receive from it
	spare   atomic.Int64 // how many more goroutines may stay for further handlers
	running sync.WaitGroup
}

// keep lets the first n goroutines run one handler after another until stop. Reusing them is cheaper, because each new
// goroutine has to grow its stack again.
func (p *handlerPool) keep(n int) {
	p.idle = make(chan func())
	p.spare.Store(int64(n))
}

// start calls fn in an idle goroutine, or else in a new one.
func (p *handlerPool) start(fn func()) {
	select {
	case p.idle <- fn:
	default:
		p.running.Go(func() {
			fn()
			if p.spare.Add(-1) < 0 {
				return
			}
			for next := range p.idle {
				next()
			}
		})
	}
}

// stop ends the idle goroutines, and reports whether all handlers returned within limit. start must not be called any
// more.
func (p *handlerPool) stop(limit time.Duration) bool {
	close(p.idle)
	done := make(chan struct{})
	go func() { // It ends with the last handler.
		p.running.Wait()
		close(done)
	}()
	select {
	case <-done:
		return true
	case <-time.After(limit):
		return false
	}
}
