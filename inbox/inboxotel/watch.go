package inboxotel

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/internal/timestamp"
	"github.com/ackafter/ackafter/internal/workstate"
)

// Parked is what the parked table holds for a consumer.
type Parked struct {
	// Retry counts the messages that wait for their next attempt, Waiting those that wait behind
	// another message of their lane, and Dead the dead letters.
	Retry, Waiting, Dead int64
	// Oldest is when the oldest message that is not dead was parked; zero when there is none, or
	// when it is not known.
	Oldest time.Time
}

// CountParked returns a function for Telemetry.WatchParked that counts one consumer's parked
// messages. The stores of this module implement driver.ParkedAdmin. Discarded ones are not
// counted. The error is the store's.
func CountParked(store driver.ParkedAdmin, consumer string) func(ctx context.Context) (Parked, error) {
	return func(ctx context.Context) (Parked, error) {
		groups, err := store.GroupParked(ctx, driver.ParkedFilter{Consumer: consumer})
		if err != nil {
			return Parked{}, err
		}
		var p Parked
		for _, g := range groups {
			switch g.State {
			case driver.ParkedRetry:
				p.Retry += int64(g.Count)
			case driver.ParkedWaiting:
				p.Waiting += int64(g.Count)
			case driver.ParkedDead:
				p.Dead += int64(g.Count)
				continue
			default:
				continue
			}
			if p.Oldest.IsZero() || g.First.Before(p.Oldest) {
				p.Oldest = g.First
			}
		}
		return p, nil
	}
}

// Lag is how far a consumer is behind in one partition or queue.
type Lag struct {
	// Source names the partition or queue as broker.Message.Source does: "kafka:orders/3".
	Source string
	// Messages is the number of unfinished messages. Negative: unknown, and not reported.
	Messages int64
	// Oldest is when the first unfinished message was produced; zero when there is none, or when
	// it is not known.
	Oldest time.Time
}

// gauges are read at each collection.
type gauges struct {
	work, outboxWork               metric.Int64ObservableGauge
	purgeBehind                    metric.Float64ObservableGauge
	runs, ready, paused            metric.Int64ObservableGauge
	postponed                      metric.Int64ObservableGauge
	pauseAge, postponedOldest      metric.Float64ObservableGauge
	inFlight, inFlightSize         metric.Int64ObservableGauge
	inFlightOldest                 metric.Float64ObservableGauge
	handlersRunning, handlersStuck metric.Int64ObservableGauge
	parked, lag                    metric.Int64ObservableGauge
	parkedOldest, lagOldest        metric.Float64ObservableGauge

	outboxMessages, outboxRefused, outboxFailing metric.Int64ObservableGauge
	outboxPaused                                 metric.Int64ObservableGauge
	outboxOldest                                 metric.Float64ObservableGauge
	outboxPublished                              metric.Int64ObservableCounter
}

func (s *gauges) create(m metric.Meter) error {
	var errs []error
	number := func(name, unit, description string) metric.Int64ObservableGauge {
		g, err := m.Int64ObservableGauge(name, metric.WithUnit(unit), metric.WithDescription(description))
		errs = append(errs, named(name, err))
		return g
	}
	age := func(name, description string) metric.Float64ObservableGauge {
		g, err := m.Float64ObservableGauge(name, metric.WithUnit("s"), metric.WithDescription(description))
		errs = append(errs, named(name, err))
		return g
	}
	s.work = number("ackafter.inbox.state", "{consumer}", "1 for the consumer's state in this process, 0 for the other states.")
	s.outboxWork = number("ackafter.outbox.state", "{destination}", "1 for the state of this process's relay, 0 for the other states.")
	s.purgeBehind = age("ackafter.inbox.purge.behind", "Time for which each purge step has failed or left a backlog.")
	s.runs = number("ackafter.inbox.runs", "{run}", "Calls of Run that are in progress.")
	s.ready = number("ackafter.inbox.ready", "{consumer}", "1 when the consumer is ready, else 0.")
	s.paused = number("ackafter.inbox.paused", "{consumer}", "1 while receiving is stopped because the database cannot be used, else 0.")
	s.pauseAge = age("ackafter.inbox.pause.age", "Time since the consumer was paused, by reason; 0 without such a pause.")
	s.postponed = number("ackafter.inbox.postponed.messages", "{message}", "Messages that this process has postponed and that still wait.")
	s.postponedOldest = age("ackafter.inbox.postponed.oldest", "Time since the oldest of them was first postponed.")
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
	s.outboxFailing = number("ackafter.outbox.failing", "{destination}", "1 while this process cannot publish to the destination, else 0.")
	s.outboxPaused = number("ackafter.outbox.paused", "{destination}", "1 while an operator has paused the destination, else 0.")
	const published = "ackafter.outbox.published"
	var err error
	s.outboxPublished, err = m.Int64ObservableCounter(published, metric.WithUnit("{message}"), metric.WithDescription("Messages that this process has published."))
	return errors.Join(append(errs, named(published, err))...)
}

// Watch reports the health of consumers: state, Runs, readiness, pauses, what is in flight, and
// handlers that run or are stuck. Consumers are told apart by their names. Watch queries
// neither databases nor brokers. It also starts the consumers' counters at zero.
//
// It also takes an outbox.Outbox. While its relay runs or its messages wait, Watch reports each
// destination's backlog and published messages instead of what is in flight and handlers.
//
// stop ends the reporting and may be called more than once. The error is the meter provider's.
func (t *Telemetry) Watch(consumers ...inbox.HealthReporter) (stop func() error, err error) {
	s := &t.gauges
	return t.register(func(ctx context.Context, o metric.Observer) error {
		for _, c := range consumers {
			h := c.Health()
			with := metric.WithAttributeSet(attribute.NewSet(attrConsumer.String(h.Consumer)))
			o.ObserveInt64(s.runs, int64(h.Runs), with)
			o.ObserveInt64(s.ready, flag(h.Ready()), with)
			o.ObserveInt64(s.paused, flag(h.Paused), with)
			if len(h.Outbox) > 0 {
				t.observeOutbox(o, &h)
				continue
			}
			t.startCounters(ctx, &h)
			observeState(o, s.work, h.Work.State, attrConsumer.String(h.Consumer))
			o.ObserveFloat64(s.purgeBehind, age(h.PurgeBehindSince), with)
			t.observePauses(o, &h)
			o.ObserveInt64(s.postponed, int64(h.Postponed), with)
			o.ObserveFloat64(s.postponedOldest, age(h.PostponedSince), with)
			stuck := int64(0)
			for _, r := range h.Handlers {
				stuck += flag(r.Stuck || r.LeftBehind)
			}
			o.ObserveInt64(s.inFlight, int64(h.InFlight), with)
			o.ObserveInt64(s.inFlightSize, h.InFlightBytes, with)
			o.ObserveFloat64(s.inFlightOldest, age(h.OldestInFlight), with)
			o.ObserveInt64(s.handlersRunning, int64(len(h.Handlers)), with)
			o.ObserveInt64(s.handlersStuck, stuck, with)
		}
		return nil
	}, s.runs, s.ready, s.paused, s.pauseAge, s.postponed, s.postponedOldest, s.inFlight, s.inFlightSize, s.inFlightOldest, s.handlersRunning, s.handlersStuck,
		s.work, s.outboxWork, s.purgeBehind, s.outboxMessages, s.outboxRefused, s.outboxOldest, s.outboxFailing, s.outboxPaused, s.outboxPublished)
}

// observeState reports every state, so that no series vanishes at a change.
func observeState(o metric.Observer, gauge metric.Int64ObservableGauge, now driver.WorkState, attrs ...attribute.KeyValue) {
	for _, state := range workstate.Order {
		o.ObserveInt64(gauge, flag(state == now), metric.WithAttributes(attrs...), metric.WithAttributes(attrState.String(string(state))))
	}
}

// observePauses reports every reason, so that the series of a pause that has ended drops to 0.
func (t *Telemetry) observePauses(o metric.Observer, h *inbox.Health) {
	ages := map[inbox.PauseReason]float64{inbox.PauseDatabase: 0, inbox.PauseOperator: 0, inbox.PauseDependency: 0, inbox.PauseBreaker: 0}
	for _, p := range h.Pauses {
		ages[p.Reason] = age(p.Since)
	}
	for reason, seconds := range ages {
		o.ObserveFloat64(t.gauges.pauseAge, seconds, metric.WithAttributes(attrConsumer.String(h.Consumer), attrReason.String(string(reason))))
	}
}

// countTimeout bounds the count of parked messages at a collection.
const countTimeout = 5 * time.Second

// WatchParked reports the numbers of parked messages that count returns. Get count from
// CountParked, or write your own. It is called at every collection, with the collection's
// context and a timeout of 5 s, because some readers, such as the Prometheus one, set none. It
// should run one cheap query, on a connection that the workers do not need. One process may
// report for all. If count fails, its error goes to OpenTelemetry's error handler and nothing
// is reported.
//
// stop and the error are as for Watch.
func (t *Telemetry) WatchParked(consumer string, count func(ctx context.Context) (Parked, error)) (stop func() error, err error) {
	s := &t.gauges
	return t.register(func(ctx context.Context, o metric.Observer) error {
		ctx, cancel := context.WithTimeout(ctx, countTimeout)
		defer cancel()
		p, err := count(ctx)
		if err != nil {
			return fmt.Errorf("inboxotel: count parked messages of consumer %q: %w", consumer, err)
		}
		for state, n := range map[driver.ParkedState]int64{driver.ParkedRetry: p.Retry, driver.ParkedWaiting: p.Waiting, driver.ParkedDead: p.Dead} {
			o.ObserveInt64(s.parked, n, metric.WithAttributes(attrConsumer.String(consumer), attrState.String(string(state))))
		}
		o.ObserveFloat64(s.parkedOldest, age(p.Oldest), metric.WithAttributes(attrConsumer.String(consumer)))
		return nil
	}, s.parked, s.parkedOldest)
}

// WatchLag reports what lag returns: the lag of the partitions that this process currently
// owns. lag is called at every collection and must not block; a source's Stats has the numbers.
//
// stop and the error are as for Watch.
func (t *Telemetry) WatchLag(consumer string, lag func() []Lag) (stop func() error, err error) {
	s := &t.gauges
	return t.register(func(_ context.Context, o metric.Observer) error {
		totals := map[attribute.Set]Lag{} // Sources beyond MaxDestinations share their attributes.
		for _, l := range lag() {
			from, partition := t.place(l.Source)
			attrs := []attribute.KeyValue{attrConsumer.String(consumer), attrSystem.String(from.system), attrDestination.String(from.destination)}
			if partition != "" && from.destination != other {
				attrs = append(attrs, attrPartition.String(partition))
			}
			series := attribute.NewSet(attrs...)
			if total, shared := totals[series]; shared {
				l = addLags(total, l)
			}
			totals[series] = l
		}
		for series, l := range totals {
			with := metric.WithAttributeSet(series)
			if l.Messages >= 0 {
				o.ObserveInt64(s.lag, l.Messages, with)
			}
			o.ObserveFloat64(s.lagOldest, age(l.Oldest), with)
		}
		return nil
	}, s.lag, s.lagOldest)
}

// addLags returns the lag of two sources. Their number of messages is unknown if that of either is.
func addLags(a, b Lag) Lag {
	sum := Lag{Messages: a.Messages + b.Messages, Oldest: timestamp.Earliest(a.Oldest, b.Oldest)}
	if a.Messages < 0 || b.Messages < 0 {
		sum.Messages = -1
	}
	return sum
}

func (t *Telemetry) register(callback metric.Callback, instruments ...metric.Observable) (stop func() error, err error) {
	r, err := t.meter.RegisterCallback(callback, instruments...)
	if err != nil {
		return nil, fmt.Errorf("inboxotel: watch: %w", err)
	}
	return r.Unregister, nil
}

func flag(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

// age returns the seconds since a time, or 0 for the zero time.
func age(since time.Time) float64 {
	if since.IsZero() {
		return 0
	}
	return max(time.Since(since).Seconds(), 0)
}
