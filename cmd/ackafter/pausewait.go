package main

import (
	"context"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/intake"
	"github.com/ackafter/ackafter/internal/text/display"
)

// awaitPause returns when no instance can run a handler any more.
func (p *program) awaitPause(ctx context.Context, db *database, pause *driver.Pause) error {
	const interval = 200 * time.Millisecond
	var busy []string
	for {
		found, err := busyInstances(ctx, db, pause)
		if err == nil {
			if busy = found; len(busy) == 0 {
				return nil
			}
			err = p.Wait(ctx, interval)
		}
		switch {
		case err == nil:
		case len(busy) > 0:
			return fmt.Errorf("the pause is stored, but these processes may still run handlers: %s; to wait longer, run the command again: %w", display.QuotedList(busy), err)
		default:
			return fmt.Errorf("the pause is stored, but the reports of the processes cannot be read: %w", err)
		}
	}
}

func busyInstances(ctx context.Context, db *database, pause *driver.Pause) (workers []string, err error) {
	now, err := db.admin.Now(ctx)
	if err != nil {
		return nil, err
	}
	reports, err := db.admin.Instances(ctx, pause.Consumer)
	for i := range reports {
		if mayRunHandlers(&reports[i], pause.Since, now) {
			workers = append(workers, reports[i].Worker)
		}
	}
	return workers, err
}

// mayRunHandlers judges an instance during a pause. One that no longer reports may have crashed, but it may also be frozen,
// or unable to write its heartbeat. It then starts no handler after the pause has taken effect, and commits none after its time limit.
func mayRunHandlers(i *driver.Instance, pausedAt, now time.Time) bool {
	const takesEffect = 5 * time.Second
	hasConfirmed := i.Pause == driver.PauseObeyed && len(i.Running) == 0 && !i.Beat.Before(pausedAt)
	report, _ := intake.Decode(i.Intake)
	switch {
	case i.Stopped, hasConfirmed:
		return false
	case i.Live:
		return true
	}
	return now.Before(pausedAt.Add(takesEffect + report.Longest))
}
