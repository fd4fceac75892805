package main

import (
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/cron"
)

var timerDue = time.Date(2200, time.January, 2, 3, 4, 5, 0, time.UTC)

// insertTimer sets a timer of the job "expiry", whose cause is the key "ID|placed".
func (term *terminal) insertTimer(tenant, id string, due time.Time) {
	term.t.Helper()
	term.insert("inbox_scheduled", []string{"tenant", "destination", "lane", "message_id", "timer_id", "broker_key", "consumer", "message_key", "created_at", "due_at"},
		tenant, "job:expiry", 1, "m"+id, id, []byte(id), "shop", id+"|placed", term.moment(pinned), term.moment(due))
}

func TestTimers(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		term.run("timer", "list").expect(t, exitOK, "no timers")
		term.insertTimer("", "5001", timerDue)
		term.insertTimer("acme", "5002", timerDue)
		term.insertTimer("", "5003", pinned)
		term.insertParked(parkedRow{id: 7, consumer: "reminder", key: "uuid", state: "dead", reason: "permanent error", err: "no address", source: "job:reminder", brokerKey: []byte("R1"), parked: pinned})
		term.exec(`update inbox_parked set cause_consumer = 'shop', cause_key = '5001|placed', overtaken = true`)

		term.run("stats").expect(t, exitOK, "job:expiry          3")
		term.run("timer", "list", "--limit", "2").expect(t, exitOK, "5003   due", "5001   timer  2200-01-02 03:04:05 UTC", "shop 5001|placed", "There are more")
		term.run("timer", "list", "--job", "expiry", "--id", "5002", "--json").expect(t, exitOK, `"tenant": "acme"`, `"at": "2200-01-02T03:04:05Z"`, `"more": false`)
		term.run("show", "5001").expect(t, exitOK, "jobs and timers", "dead, overtaken", "no address", "2200-01-02 03:04:05 UTC")
		term.run("show", "R1", "--json").expect(t, exitOK, `"job": "reminder"`, `"cause_key": "5001|placed"`, `"overtaken": true`)
		term.run("show", "--prefix", "500").expect(t, exitOK, "5001", "5002", "5003")
		term.run("show", "500").expect(t, exitNotFound)
		term.run("dead", "list").expect(t, exitOK, "dead, overtaken")
		term.run("dead", "show", "7").expect(t, exitOK, "or else discard it")

		term.run("timer", "cancel", "expiry", "5002").expect(t, exitNotFound, `one in the tenant "acme"`)
		term.run("timer", "cancel", "expiry", "5003").expect(t, exitNotFound, "cancel: the timer was already due")
		term.run("timer", "cancel", "reminder", "R1").expect(t, exitNotFound, "already due")
		term.run("timer", "run", "expiry", "5002", "--tenant", "acme").expect(t, exitOK, `made due: timer "5002"`)
		term.run("timer", "cancel", "expiry", "5001", "--note", "paid by phone").expect(t, exitOK, `canceled: timer "5001" of job "expiry", which was set for 2200-01-02`)
		term.run("timer", "run", "expiry", "5001").expect(t, exitNotFound, "no such timer")
		term.run("show", "5001|placed").expect(t, exitOK, "timer cancel", "paid by phone")
		term.run("timer", "list").lacks(t, "2200")
		term.wantRows(2, "action like 'timer %'", "inbox_actions")
	})
}

func TestSchedulesAreShownAndChecked(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		const versions = `[{"expression":"0 6 * * *","zone":"Europe/Berlin"},{"expression":"0 7 * * *","zone":"UTC","from":"2200-01-01T00:00:00Z"}]`
		for name, next := range map[string]time.Time{"late": ago(61 * time.Second), "timely": ago(59 * time.Second)} {
			term.insertConsumer(name, cron.Key.Definition())
			term.insert("inbox_schedules", []string{"name", "versions", "started_at", "last_slot", "next_slot"},
				name, versions, term.moment(ago(48*time.Hour)), term.moment(ago(24*time.Hour)), term.moment(next))
		}
		term.run("stats").expect(t, exitOK, "0 6 * * *   Europe/Berlin  2026-03-09 12:00:00 UTC", "11:58:59 UTC (1m ago): overdue", `"0 7 * * *" in UTC from 2200-01-01`)
		o := term.run("stats", "--consumer", "timely", "--json")
		o.expect(t, exitOK, `"next_slot": "2026-03-10T11:59:01Z"`, `"overdue": false`, `"from": "2200-01-01T00:00:00Z"`)
		o.lacks(t, `"late"`)
		o = term.run("check", "--strict")
		o.expect(t, exitFailure, "schedule_overdue", "schedule late", "consumer retire")
		o.lacks(t, "timely")
		term.run("consumer", "retire", "late").expect(t, exitOK)
		term.run("check").lacks(t, "schedule_overdue")
	})
}
