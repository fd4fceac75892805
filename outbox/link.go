package outbox

import (
	"context"

	"github.com/ackafter/ackafter/broker"
)

// link implements relaylink.Outbox. It gives ackafter.App and its test harness access to the unexported parts of an
// Outbox, mainly to add and run jobs and timers.
type link[Tx any] struct{ *Outbox[Tx] }

// Wake implements relaylink.Outbox. It makes the relay poll at once.
func (l link[Tx]) Wake() { l.relay.wake() }

// Accept implements relaylink.Outbox. It must be called before Run.
func (l link[Tx]) Accept(codes []string) {
	l.relay.cfg.AcceptFindings = append(l.relay.cfg.AcceptFindings, codes...)
}

// CancelIn implements relaylink.Outbox. It is Outbox.Cancel for a single destination.
func (l link[Tx]) CancelIn(ctx context.Context, tx Tx, destination, tenant, id string) (bool, error) {
	return l.cancel(ctx, tx, destination, tenant, id)
}

// ServeJobs implements relaylink.Outbox. It makes the relay hand a destination's rows to a source instead of a
// publisher, and returns the function that opens that source.
func (l link[Tx]) ServeJobs(destination string) func(context.Context) broker.Source {
	source := newJobSource(l.relay, destination)
	l.relay.jobs[destination] = source
	return source.open
}
