package swarm

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/internal/driver"
)

const (
	scheduleName, everyMinute = "tick", "* * * * *"
	// missedSlots is how many slots the schedule has missed at its first start. A run on a server may be shorter than a minute.
	missedSlots = 20
)

func minuteOf(t time.Time) int { return int(t.Unix() / 60) }

func (s *service[Tx]) addSchedule(app *ackafter.App[Tx]) {
	start := time.Now().Add(-missedSlots * time.Minute)
	earlier := driver.Schedule{Name: scheduleName, Versions: []driver.ScheduleVersion{{Expression: everyMinute, Zone: "UTC"}}, StartedAt: start, NextSlot: start}
	if s.w.started == 1 { // If a fault makes this fail, the schedule only begins later.
		_ = s.store.Schedules().Advance(s.alive, earlier, func(*driver.Schedule) (driver.SlotJobs, error) { return driver.SlotJobs{}, nil })
	}
	config := s.jobConsumer()
	config.Retention = s.w.config.Retention
	app.Cron(scheduleName, everyMinute, time.UTC, func(ctx context.Context, tx Tx, slot time.Time) error {
		s.log.InfoContext(ctx, "SLOT", "at", slot)
		if time.Now().Before(slot) {
			s.w.violates(slotRunsOnce, nil, "the slot %v runs early", slot)
		}
		if err := s.exec(ctx, tx, fmt.Sprintf("insert into slots (minute_of_slot) values (%d)", minuteOf(slot))); err != nil {
			return err
		}
		return s.endJob()
	}, &ackafter.CronConfig{Inbox: config})
}

func (w *world) mayPauseSchedule(r *rand.Rand) {
	if length := w.scale(pick(r, 3*time.Second, 70*time.Second)); r.IntN(10) == 0 && w.has(schedules) && w.has(pauses) {
		w.pause(scheduleName, length)
	}
}

// checkSlots requires that the slots have run in order, without a gap, and until the end.
func (w *world) checkSlots() {
	slots, last := w.count(`select count(*) from slots`), w.count(`select coalesce(max(minute_of_slot), 0) from slots`)
	distinct, first := w.count(`select count(distinct minute_of_slot) from slots`), w.count(`select coalesce(min(minute_of_slot), 1) from slots`)
	if slots != distinct || slots != last-first+1 {
		w.violates(slotRunsOnce, nil, "%d runs for %d slots, in %d minutes", slots, distinct, last-first+1)
	}
	if late := minuteOf(time.Now()) - last; w.simulated && slots > 0 && late > 2 {
		w.violates(slotRunsOnce, nil, "the last slot was %d minutes ago", late)
	}
	if n := w.count(`select count(*) from slots as a join slots as b on a.seq < b.seq and a.minute_of_slot > b.minute_of_slot`); n > 0 {
		w.violates(slotsKeepOrder, nil, "%d pairs of slots have run in the wrong order", n)
	}
	w.checkNoDeadLetter(slotRunsOnce, scheduleName)
}
