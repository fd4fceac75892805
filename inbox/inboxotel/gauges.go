package inboxotel

import (
	"errors"

	"go.opentelemetry.io/otel/metric"
)

// gauges holds the observable instruments, whose values are read at each collection of metrics.
type gauges struct {
	// all lists every instrument below, for registering the callback. create gives each its name and description.
	all []metric.Observable

	failing, retrying, lost, losses metric.Int64ObservableGauge
	work, outboxWork                metric.Int64ObservableGauge
	purgeBehind                     metric.Float64ObservableGauge
	runs, ready, paused             metric.Int64ObservableGauge
	postponed                       metric.Int64ObservableGauge
	pauseAge, postponedOldest       metric.Float64ObservableGauge
	inFlight, inFlightSize          metric.Int64ObservableGauge
	inFlightOldest                  metric.Float64ObservableGauge
	handlersRunning, handlersStuck  metric.Int64ObservableGauge
	parked, lag                     metric.Int64ObservableGauge
	parkedOldest, lagOldest         metric.Float64ObservableGauge

	outboxMessages, outboxRefused, outboxFailing metric.Int64ObservableGauge
	outboxPaused, outboxScheduled                metric.Int64ObservableGauge
	outboxOldest, outboxOverdue                  metric.Float64ObservableGauge
	outboxPublished                              metric.Int64ObservableCounter

	scheduleOverdue metric.Float64ObservableGauge

	vacuumHeld       metric.Float64ObservableGauge
	restrictedTables metric.Int64ObservableGauge

	httpResponses metric.Int64ObservableCounter
	httpRefused   metric.Int64ObservableGauge
}

func (s *gauges) create(m metric.Meter) error {
	var errs []error
	number := func(name, unit, description string) metric.Int64ObservableGauge {
		g, err := m.Int64ObservableGauge(name, metric.WithUnit(unit), metric.WithDescription(description))
		errs = append(errs, named(name, err))
		s.all = append(s.all, g)
		return g
	}
	age := func(name, description string) metric.Float64ObservableGauge {
		g, err := m.Float64ObservableGauge(name, metric.WithUnit("s"), metric.WithDescription(description))
		errs = append(errs, named(name, err))
		s.all = append(s.all, g)
		return g
	}
	counter := func(name, unit, description string) metric.Int64ObservableCounter {
		c, err := m.Int64ObservableCounter(name, metric.WithUnit(unit), metric.WithDescription(description))
		errs = append(errs, named(name, err))
		s.all = append(s.all, c)
		return c
	}
	s.failing = number("ackafter.inbox.failing.messages", "{message}", "Messages that have failed since the last success, while the consumer is in the state failing.")
	s.retrying = number("ackafter.inbox.retrying.messages", "{message}", "Messages that keep failing and will be retried, and those that wait behind them.")
	s.lost = number("ackafter.source.lost", "{consumer}", "1 if the broker has recently deleted messages that may not have been handled, else 0.")
	s.losses = number("ackafter.inbox.losses", "{report}", "Reports that the database has lost commits, by state.")
	s.httpResponses = counter("ackafter.http.responses", "{response}", "Responses of a webhook endpoint or of the middleware, by cause.")
	s.httpRefused = number("ackafter.http.refused", "{request}", "Requests that were refused since the last accepted one, while that lasts.")
	s.work = number("ackafter.inbox.state", "{consumer}", "1 for the consumer's state in this process, 0 for the other states.")
	s.outboxWork = number("ackafter.outbox.state", "{destination}", "1 for the state of this process's relay, 0 for the other states.")
	s.purgeBehind = age("ackafter.inbox.purge.behind", "Time for which the purge has failed or left a backlog without a break.")
	s.vacuumHeld = age("ackafter.database.vacuum.held", "Time for which something has held back vacuum, by cause; 0 unless that is unusually long.")
	s.restrictedTables = number("ackafter.database.restricted_tables", "{table}", "Tables on which row-level security restricts the role.")
	s.runs = number("ackafter.inbox.runs", "{run}", "Calls of Run that are in progress.")
	s.ready = number("ackafter.inbox.ready", "{consumer}", "1 when the consumer is ready, else 0.")
	s.paused = number("ackafter.inbox.paused", "{consumer}", "1 while receiving is stopped because the database cannot be used, else 0.")
	s.pauseAge = age("ackafter.inbox.pause.age", "Time since the consumer was paused, by reason; 0 without such a pause.")
	s.postponed = number("ackafter.inbox.postponed.messages", "{message}", "Messages that this process has postponed and that still wait.")
	s.postponedOldest = age("ackafter.inbox.postponed.oldest", "Time since the oldest postponed message was first postponed.")
	s.inFlight = number("ackafter.inbox.in_flight.messages", "{message}", "Deliveries that were received and are not settled.")
	s.inFlightSize = number("ackafter.inbox.in_flight.size", "By", "Size of the deliveries that were received and are not settled.")
	s.inFlightOldest = age("ackafter.inbox.in_flight.oldest", "Age of the oldest delivery that is not settled, since it was received.")
	s.handlersRunning = number("ackafter.inbox.handlers.running", "{handler}", "Handler calls in progress.")
	s.handlersStuck = number("ackafter.inbox.handlers.stuck", "{handler}", "Handler calls that are past their timeout or were abandoned.")
	s.parked = number("ackafter.inbox.parked.messages", "{message}", "Messages in the parked table, by state.")
	s.parkedOldest = age("ackafter.inbox.parked.oldest", "Age of the oldest parked message that is not dead.")
	s.lag = number("ackafter.source.lag", "{message}", "Messages of a partition or queue that are not done.")
	s.lagOldest = age("ackafter.source.oldest", "Age of the oldest message that is not done, since it was produced.")
	s.outboxMessages = number("ackafter.outbox.messages", "{message}", "Messages in the outbox that are not published yet.")
	s.outboxRefused = number("ackafter.outbox.refused", "{message}", "Messages in the outbox that the broker has refused.")
	s.outboxOldest = age("ackafter.outbox.oldest", "Age of the oldest message in the outbox.")
	s.outboxScheduled = number("ackafter.outbox.scheduled.messages", "{message}", "Scheduled messages that have not been moved to the outbox yet. The count stops at 10,000.")
	s.outboxOverdue = age("ackafter.outbox.scheduled.overdue", "Time for which the earliest scheduled message has been due; 0 if none is.")
	s.outboxFailing = number("ackafter.outbox.failing", "{destination}", "1 while this process cannot publish to the destination, else 0.")
	s.outboxPaused = number("ackafter.outbox.paused", "{destination}", "1 while an operator has paused the destination, else 0.")
	s.outboxPublished = counter("ackafter.outbox.published", "{message}", "Messages that this process has published.")
	s.scheduleOverdue = age("ackafter.schedule.overdue", "Time for which a schedule's next slot has been due without getting a job; 0 if it is not due.")
	return errors.Join(errs...)
}
