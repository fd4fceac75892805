package inbox

import (
	"context"
	"errors"
	"log/slog"
	"slices"
)

func (r *runner[Tx]) newAttempt(items []*item) *attempt[Tx] {
	works := make([]*work, len(items))
	for i, it := range items {
		works[i] = it.Value
	}
	return &attempt[Tx]{c: r.c, items: items, works: works, handlers: &r.handlers, park: true, stopping: r.soft.Done(), batchSize: r.batchSize}
}

// transact runs one transaction under the crash guard.
func (r *runner[Tx]) transact(ctx context.Context, a *attempt[Tx]) *batchError {
	defer a.abort()
	err := r.redriveAll(ctx, a.works)
	if err == nil {
		err = r.guard.run(ctx, a)
	}
	if err == nil {
		if a.batch != nil {
			r.gate.pass()
		}
		return nil
	}
	if failed, ok := errors.AsType[*batchError](err); ok {
		return failed
	}
	return &batchError{err: err}
}

// conclude settles the messages of a transaction. If a batch failed as a whole, it runs
// them one by one.
func (r *runner[Tx]) conclude(a *attempt[Tx], err *batchError) {
	items := a.items
	if err == nil {
		r.settle(items)
		r.batchSize.Committed(a.sample())
		return
	}
	if len(items) == 1 {
		r.single(items[0], err)
		return
	}
	if r.hard.Err() != nil {
		r.keep(items)
		return
	}
	if r.unusable(err) || r.unanswered(err) {
		r.keep(items)
		r.gate.trip(err)
		return
	}
	r.batchSize.Failed()
	r.c.cfg.Logger.LogAttrs(r.hard, slog.LevelInfo, "inbox: a batch failed as a whole; its messages run one by one",
		slog.String("consumer", r.c.name), slog.Int("messages", len(items)), slog.Any("error", err))
	if errors.Is(err, ErrInFlight) {
		for _, it := range items {
			it.Value.waits = max(it.Value.waits, 1)
		}
	}
	// What is known about the culprits must not get lost, whatever becomes of
	// the others.
	condemned := map[*item]bool{}
	for _, it := range items {
		if w := it.Value; w.fate.kind == fateFailed && slices.Contains(err.culprits, w) {
			r.condemn(it, w.fate)
			condemned[it] = true
		}
	}
	r.singles(items, condemned)
}

// singles handles items one by one, but for those that were condemned already.
func (r *runner[Tx]) singles(items []*item, condemned map[*item]bool) {
	held := map[string]bool{}
	for i, it := range items {
		w := it.Value
		switch {
		case condemned[it]:
		case r.soft.Err() != nil || !r.gate.isOpen():
			for _, it := range items[i:] {
				it.Keep = it.Keep || !condemned[it]
			}
			return
		case w.delivery.Lane != "" && held[w.delivery.Lane]:
			it.Keep = true
			continue
		default:
			a := r.newAttempt([]*item{it})
			r.conclude(a, r.transact(r.hard, a))
		}
		if it.Keep {
			held[w.delivery.Lane] = true
		}
	}
}

// finish gives taken items back.
func (r *runner[Tx]) finish(items []*item) {
	r.feeder.left(items)
	r.queue.Finish(items)
	if slices.ContainsFunc(items, func(it *item) bool { return it.Value.delivery.Recalled() }) {
		r.giveBackRecalled() // Of those that were kept the recall may be past.
	}
}
