package inbox

import "sync"

// handlerPool owns the goroutines that run handlers. It reuses them, because a new
// goroutine has to grow its stack again. The zero value uses each goroutine once.
type handlerPool struct {
	idle    chan func() // unbuffered: idle goroutines receive from it
	running sync.WaitGroup
}

// start calls fn in an idle goroutine, or else in a new one.
func (p *handlerPool) start(fn func()) {
	select {
	case p.idle <- fn:
	default:
		p.running.Go(func() { p.serve(fn) })
	}
}

func (p *handlerPool) serve(first func()) {
	first()
	if p.idle == nil {
		return
	}
	for fn := range p.idle {
		fn()
	}
}

// stop waits until all handlers have returned. start must not be called any more.
func (p *handlerPool) stop() {
	if p.idle != nil {
		close(p.idle)
	}
	p.running.Wait()
}
