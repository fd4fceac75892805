package sources_test

import (
	"github.com/ackafter/ackafter/integration_test/kit"
)

// noted is a copy of a list of events.
func noted[E any](w *kit.RabbitEvents, list *[]E) []E {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	return append([]E(nil), *list...)
}
