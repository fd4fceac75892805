package replay

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
)

// markUnrecorded tells the keys that were undone without a stored action from the purged ones. Neither has a row or an
// action. But a key within the window was purged only if the retention has been raised since, and the horizon then covers it.
func (s keyStates) markUnrecorded(ctx context.Context, all []keyStatus, windowStart time.Time) error {
	isGoneEarly := func(k keyStatus) bool { return k.state == purged && k.HandledAt.After(windowStart) }
	if !slices.ContainsFunc(all, isGoneEarly) {
		return nil
	}
	horizons, err := s.admin.Horizons(ctx, s.consumer)
	if err != nil {
		return err
	}
	for i, k := range all {
		if isGoneEarly(k) && !k.isBehind(horizons) {
			all[i].state = unrecorded
		}
	}
	return nil
}

func (k *listedKey) isBehind(horizons []inbox.Horizon) bool {
	var position broker.Position
	if k.Position != nil {
		position = broker.At(*k.Position)
	}
	return slices.ContainsFunc(horizons, func(h inbox.Horizon) bool {
		isOwn := h.Source == k.Source || k.Source == ""
		cannotCompare := k.Position == nil && k.MessageTime.IsZero()
		hasPurgedSince := h.UpdatedAt.After(k.HandledAt) && (h.Position.Known || !h.EventTime.IsZero())
		return isOwn && hasPurgedSince && (cannotCompare || h.Covers(k.Source, position, k.MessageTime))
	})
}
