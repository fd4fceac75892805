package outbox

import (
	"context"
	"maps"
	"slices"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/internal/heartbeat"
	"github.com/ackafter/ackafter/internal/process"
)

// report sends the heartbeats with the target of each destination, until ctx ends.
func (r *relay) report(ctx context.Context, store driver.InstanceRecorder, senders map[string]*sender) {
	reporter := heartbeat.Reporter{
		Store: store, Worker: process.Name(), Log: r.cfg.Logger, Package: "outbox",
		DatabaseIsDown: func() bool { return r.health.snapshot().Paused },
		OnClash:        func(own *driver.Instance, target string) { r.health.clashes(own.Destination, target) },
		Describe: func(ctx context.Context) (all []driver.Instance) {
			for _, name := range slices.Sorted(maps.Keys(senders)) {
				target := heartbeat.Describe(ctx, *senders[name].target.Load())
				all = append(all, driver.Instance{Destination: name, Endpoints: target.Endpoints, Lag: -1})
			}
			return all
		},
	}
	reporter.Run(ctx)
}
