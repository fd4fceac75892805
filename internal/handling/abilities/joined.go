package abilities

import "github.com/ackafter/ackafter/internal/driver"

// Joined is a store as one value, with the interfaces that pipelines and operators require.
type Joined[Tx any] struct {
	driver.Store[Tx]
	driver.Leaser[Tx]
	driver.Advisor
	driver.Copier
	driver.CrashCounter
	driver.Eraser
	driver.Inspector
	driver.ParkedAdmin
	driver.Parker
	driver.Peeker
	driver.PoolSizer
	driver.Purger
	driver.ReplayRecorder
}

// Join takes each interface from the outermost wrapper that has it. Missing interfaces stay nil, so
// first Find those that will be used.
func Join[Tx any](store driver.Store[Tx]) *Joined[Tx] {
	s := Of(store)
	j := &Joined[Tx]{
		Store: store, Advisor: s.Advisor, Copier: s.Copier, CrashCounter: s.CrashCounter, Parker: s.Parker,
		Peeker: s.Peeker, PoolSizer: s.pool, Purger: s.Purger, ReplayRecorder: s.ReplayRecorder,
	}
	j.Leaser, _ = Find[driver.Leaser[Tx]](store)
	j.Eraser, _ = Find[driver.Eraser](store)
	j.Inspector, _ = Find[driver.Inspector](store)
	j.ParkedAdmin, _ = Find[driver.ParkedAdmin](store)
	return j
}
