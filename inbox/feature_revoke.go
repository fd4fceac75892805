package inbox

import (
	"errors"
	"log/slog"

	"github.com/ackafter/ackafter/broker"
)

// revoked reports whether the source wants the message back, as before a rebalance. A message whose
// effects are unknown stays until it is parked.
func (t *task) revoked() bool {
	return t.delivery != nil && t.delivery.Recalled() && !t.effectsUnknown()
}

// watchRevocations starts a goroutine for each new Recall channel of queued deliveries.
func (r *runner[Tx]) watchRevocations(deliveries []*broker.Delivery) {
	var last <-chan struct{}
	for _, d := range deliveries {
		if d.Recall == nil || d.Recall == last {
			continue
		}
		last = d.Recall
		if _, watched := r.channels.revocations.LoadOrStore(d.Recall, nil); watched {
			continue
		}
		r.goroutines.Go(func() {
			select {
			case <-d.Recall:
			case <-d.Context().Done(): // The source may never close the channel of a lost delivery.
			case <-r.receiveCtx.Done():
				return // The stop returns every message.
			}
			r.channels.revocations.Delete(d.Recall) // This comes first, so that later deliveries get a new watcher.
			r.nackRevoked()
		})
	}
}

// nackRevoked returns the revoked messages that no worker has taken. So a rebalance waits only for
// running handlers.
func (r *runner[Tx]) nackRevoked() {
	if tasks := r.queue.Remove((*task).revoked); len(tasks) > 0 {
		r.log.LogAttrs(r.workCtx, slog.LevelDebug, "inbox: the source recalled messages that had not started", slog.Int("messages", len(tasks)))
		r.nack(tasks)
	}
}

// nack returns unhandled messages to their source.
func (r *runner[Tx]) nack(tasks []*task) {
	ctx, cancel := r.ackContext()
	defer cancel()
	for _, t := range tasks {
		if err := t.delivery.Nack(ctx, 0); err != nil && !errors.Is(err, broker.ErrLost) {
			r.consumer.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, "inbox: nack failed: the broker will redeliver the message",
				append(r.consumer.attrs(t), slog.Any("error", err))...)
		}
	}
}
