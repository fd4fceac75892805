// Package cron makes the slots of the schedules of App.Cron. A slot is a time at which a schedule runs.
//
// A [rule] computes the slots of one expression in one zone. A schedule can change its rule, so its row in the database has a list
// of versions, and a [timeline] joins their slots. A [Declaration] is what one process says about a schedule, and may add a
// version. The [Scheduler] of each process waits for the next slot, locks the row, adds the slot's job to the outbox, and advances
// the row in the same transaction. So each slot gets exactly one job, however many processes run.
package cron
