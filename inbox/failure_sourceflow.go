package inbox

import (
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
)

// This file tells the source why Run does not receive during a pause.

// longOutage is how long a pause other than an operator's lasts before it is a broker.FlowOutage, which may
// cost a rebalance and a delivery of each held message. It is longer than the time between two probes.
const longOutage = 30 * time.Second

// flow returns what to tell the source, if Run has not been able to receive since the given time.
func (r *runner[Tx]) flow(since time.Time) broker.Flow {
	gate := r.consumer.gate
	switch {
	case !gate.Paused():
		return broker.FlowNormal
	case slices.ContainsFunc(gate.Pauses(), func(p Pause) bool { return p.Reason == PauseOperator }):
		return broker.FlowPaused
	case r.isLongOutage(since):
		return broker.FlowOutage
	case gate.Probing():
		return broker.FlowProbing
	}
	return broker.FlowNormal
}

// isLongOutage reports whether an outage that has kept Run from receiving since the given time is worth
// stopping the source.
func (r *runner[Tx]) isLongOutage(since time.Time) bool {
	if time.Since(since) < longOutage {
		return false
	}
	if _, down := r.consumer.gate.Database(); down != nil {
		return true
	}
	// The workers may be running all probes with messages that Run already holds, so that Run never gets to
	// receive.
	health := r.consumer.Health()
	probedLately := time.Since(health.LastSuccess) < longOutage || time.Since(health.LastError) < longOutage
	return r.consumer.gate.Probing() && !probedLately
}
