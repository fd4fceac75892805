package inbox

import (
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// historyOf collects the facts for precautionFor. t comes from the parked table, and its keys are derived.
func (c *Consumer[Tx]) historyOf(t *task) parkedHistory {
	// The duplicate of an expired key arrives at least a window after its event. Half of that is left for clock skew.
	oldestOnTime := t.row.ParkedAt.Add(-c.cfg.Retention / 2)
	missingSince, lacksAlias := aliasMissingSince(t.message)
	return parkedHistory{
		reason:                 t.row.Reason,
		name:                   nameOfRow(t.row),
		claimsPreviousKey:      t.previous != nil,
		runsOutsideWindow:      c.cfg.OnOutsideWindow == OutsideWindowProcess,
		aliasMissingForAWindow: t.hasKey() && lacksAlias && time.Since(missingSince) > c.cfg.Retention,
		suspected:              isSuspected(t.message),
		foundBehindHorizon:     wasBehindHorizon(t.message),
		arrivedOnTime:          t.claim.EventTime.After(oldestOnTime),
		redriven:               headerNumber(t.message, HeaderRedrives) > 0,
	}
}

func nameOfRow(row *driver.ParkedRecord) rowName {
	switch {
	case column.IsKeyless(row.MessageKey):
		return nameIsKeyless
	case column.Key(row.MessageKey) != row.MessageKey:
		return nameIsHashOfLongKey
	}
	return nameIsKey
}
