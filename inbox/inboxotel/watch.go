package inboxotel

import (
	"context"
	"fmt"
	"slices"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cadence"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// Parked is what the parked table holds for a consumer.
type Parked struct {
	// Retry counts the messages that wait for their next attempt. Waiting counts those that wait behind another message
	// of their lane (ordering group). Dead counts the dead letters.
	Retry, Waiting, Dead int64
	// Oldest is when the oldest message that is not dead was parked; zero when there is none, or
	// when it is not known.
	Oldest time.Time
}

// maxParkedCount bounds the cost of a collection.
const maxParkedCount = 10_000

// CountParked returns a function for Telemetry.WatchParked that counts one consumer's parked messages in a store. It stops
// at 10,000 dead letters, and at 10,000 other messages. Discarded ones are not counted. The error is the store's.
func CountParked[Tx any](store inbox.Store[Tx], consumer string) func(ctx context.Context) (Parked, error) {
	return func(ctx context.Context) (Parked, error) {
		// A collection counts all consumers at once, so those without parked messages can share a query.
		n, err := store.CountParked(cadence.Periodic(ctx, time.Second), consumer, maxParkedCount)
		return Parked(n), err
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

// Watch reports the health of consumers: state, Runs, readiness, pauses, what is in flight, and
// handlers that run or are stuck. Consumers are told apart by their names, or else by Config.Instance. Watch queries
// neither databases nor brokers. It also starts the consumers' counters at zero.
//
// Watch also accepts an outbox.Outbox. While the outbox's relay runs or its messages wait, Watch reports each
// destination's backlog and published messages, instead of deliveries in flight and handlers. For a consumer's webhook
// endpoints, and for an idempotency.Middleware, Watch reports the responses.
//
// Each collection of metrics concurrently calls the functions that were passed to any Watch method. It waits for them
// for 5 s, or for half of its own remaining time if that is shorter. If a function fails, panics or is late, only its
// metrics are missing, and OpenTelemetry's error handler gets the error.
//
// stop ends the reporting and may be called more than once. The error is the meter provider's.
func (t *Telemetry) Watch(consumers ...inbox.HealthReporter) (stop func() error, err error) {
	var measurements []*measurement
	for _, c := range consumers {
		measurements = append(measurements, newMeasurement(fmt.Sprintf("read the health of %T", c), func(ctx context.Context) (observation, error) {
			h := c.Health()
			return observation{"health of " + h.Consumer, func(o metric.Observer) { t.observeHealth(context.WithoutCancel(ctx), o, &h) }}, nil
		}))
	}
	return t.watch(measurements...)
}

// observeHealth reports the gauges of one consumer, outbox or middleware.
func (t *Telemetry) observeHealth(ctx context.Context, o metric.Observer, h *inbox.Health) {
	s := &t.gauges
	with := metric.WithAttributeSet(attribute.NewSet(attrConsumer.String(h.Consumer)))
	o.ObserveInt64(s.runs, int64(h.Runs), with)
	o.ObserveInt64(s.ready, flag(h.Ready()), with)
	o.ObserveInt64(s.paused, flag(h.Paused), with)
	t.observeDatabase(o, h)
	// This is the health of an outbox, to which the remaining gauges do not apply.
	if len(h.Outbox) > 0 {
		t.observeOutbox(o, h)
		return
	}
	t.startCounters(ctx, h)
	t.observeEndpoints(o, h)
	t.observeLosses(o, h)
	// The state is empty before the first Run, unless calls of Process are failing.
	if h.Work.State != "" {
		o.ObserveInt64(s.failing, int64(h.FailingMessages), with)
		if h.RetryingMessages > 0 {
			o.ObserveInt64(s.retrying, int64(h.RetryingMessages), with)
		}
		o.ObserveInt64(s.lost, flag(h.MessagesLost), with)
	}
	observeState(o, s.work, h.Work.State, attrConsumer.String(h.Consumer))
	o.ObserveFloat64(s.purgeBehind, age(h.PurgeBehindSince), with)
	t.observePauses(o, h)
	o.ObserveInt64(s.postponed, int64(h.Postponed), with)
	o.ObserveFloat64(s.postponedOldest, age(h.PostponedSince), with)
	stuck := int64(0)
	for _, r := range h.Handlers {
		// LeftBehind means that the handler ignores its cancellation, and that the consumer has gone on without it.
		stuck += flag(r.Stuck || r.LeftBehind)
	}
	o.ObserveInt64(s.inFlight, int64(h.InFlight), with)
	o.ObserveInt64(s.inFlightSize, h.InFlightBytes, with)
	o.ObserveFloat64(s.inFlightOldest, age(h.OldestInFlight), with)
	o.ObserveInt64(s.handlersRunning, int64(len(h.Handlers)), with)
	o.ObserveInt64(s.handlersStuck, stuck, with)
}

// observeEndpoints reports the responses of a consumer's webhook endpoints, or of an Idempotency-Key middleware.
func (t *Telemetry) observeEndpoints(o metric.Observer, h *inbox.Health) {
	for _, e := range h.HTTP {
		with := metric.WithAttributes(attrConsumer.String(h.Consumer), attrEndpoint.String(e.Name))
		o.ObserveInt64(t.gauges.httpRefused, int64(e.Refused), with)
		for cause, n := range e.Responses {
			o.ObserveInt64(t.gauges.httpResponses, n, with, metric.WithAttributes(attrCause.String(cause)))
		}
	}
}

// observeDatabase reports the restricted tables and what holds back vacuum. Only a running consumer knows these values.
// It reports every possible cause, so that a series drops to 0 when vacuum works again.
func (t *Telemetry) observeDatabase(o metric.Observer, h *inbox.Health) {
	if h.Runs == 0 {
		return
	}
	consumer := metric.WithAttributes(attrConsumer.String(h.Consumer))
	o.ObserveInt64(t.gauges.restrictedTables, int64(len(h.RestrictedTables)), consumer)
	ages := map[string]float64{driver.HeldByTransaction: 0, driver.HeldByPrepared: 0, driver.HeldByStandby: 0, driver.HeldBySlot: 0}
	if hold := h.VacuumHold; hold != nil {
		ages[hold.Cause] = age(hold.Since)
	}
	for cause, seconds := range ages {
		o.ObserveFloat64(t.gauges.vacuumHeld, seconds, consumer, metric.WithAttributes(attrCause.String(cause)))
	}
}

// observeLosses reports the number of reports of lost commits. It always includes both states, so that a series drops
// to 0 when its reports are dismissed. A report is "rewound" if the consumer has gone back in its source by itself, and
// "open" if it needs an operator.
func (t *Telemetry) observeLosses(o metric.Observer, h *inbox.Health) {
	var rewound int64
	for _, l := range h.Losses {
		rewound += flag(l.Rewound)
	}
	for state, n := range map[string]int64{"open": int64(len(h.Losses)) - rewound, "rewound": rewound} {
		o.ObserveInt64(t.gauges.losses, n, metric.WithAttributes(attrConsumer.String(h.Consumer), attrState.String(state)))
	}
}

// observeState reports 1 for the current state and 0 for all other states, so that no series vanishes at a change.
func observeState(o metric.Observer, gauge metric.Int64ObservableGauge, now driver.WorkState, attrs ...attribute.KeyValue) {
	for _, state := range workstate.Order {
		o.ObserveInt64(gauge, flag(state == now), metric.WithAttributes(attrs...), metric.WithAttributes(attrState.String(string(state))))
	}
}

// observePauses reports the age of the pause for every possible reason, so that a series drops to 0 when its pause
// ends.
func (t *Telemetry) observePauses(o metric.Observer, h *inbox.Health) {
	ages := map[inbox.PauseReason]float64{inbox.PauseDatabase: 0, inbox.PauseOperator: 0, inbox.PauseDependency: 0, inbox.PauseBreaker: 0}
	for _, p := range h.Pauses {
		ages[p.Reason] = age(p.Since)
	}
	for reason, seconds := range ages {
		o.ObserveFloat64(t.gauges.pauseAge, seconds, metric.WithAttributes(attrConsumer.String(h.Consumer), attrReason.String(string(reason))))
	}
}

// WatchParked reports the numbers of parked messages that count returns. Get count from CountParked, or write your own.
// count is called at every collection, as described for Watch. It should run one cheap query, on a connection that the
// workers do not need. It is enough if one of the consumer's processes calls WatchParked.
//
// stop and the error are as for Watch.
func (t *Telemetry) WatchParked(consumer string, count func(ctx context.Context) (Parked, error)) (stop func() error, err error) {
	return t.watch(newMeasurement(fmt.Sprintf("count parked messages of consumer %q", consumer), func(ctx context.Context) (observation, error) {
		p, err := count(ctx)
		return observation{"parked messages of " + consumer, func(o metric.Observer) { t.observeParked(o, consumer, p) }}, err
	}))
}

func (t *Telemetry) observeParked(o metric.Observer, consumer string, p Parked) {
	for state, n := range map[driver.ParkedState]int64{driver.ParkedRetry: p.Retry, driver.ParkedWaiting: p.Waiting, driver.ParkedDead: p.Dead} {
		o.ObserveInt64(t.gauges.parked, n, metric.WithAttributes(attrConsumer.String(consumer), attrState.String(string(state))))
	}
	o.ObserveFloat64(t.gauges.parkedOldest, age(p.Oldest), metric.WithAttributes(attrConsumer.String(consumer)))
}

// WatchLag reports what lag returns: the lag of the partitions that this process currently
// owns. lag is called at every collection and must not block; a source's Stats has the numbers.
//
// stop and the error are as for Watch.
func (t *Telemetry) WatchLag(consumer string, lag func() []Lag) (stop func() error, err error) {
	return t.watch(newMeasurement(fmt.Sprintf("read the lag of consumer %q", consumer), func(context.Context) (observation, error) {
		lags := slices.Clone(lag())
		return observation{report: func(o metric.Observer) { t.observeLags(o, consumer, lags) }}, nil
	}))
}

// observeLags reports the lag of each partition or queue.
func (t *Telemetry) observeLags(o metric.Observer, consumer string, lags []Lag) {
	s := &t.gauges
	totals := map[attribute.Set]Lag{} // Sources beyond MaxDestinations share their attributes.
	for _, l := range lags {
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
}

// addLags returns the combined lag of two sources. The number of messages is unknown if it is unknown for either
// source.
func addLags(a, b Lag) Lag {
	sum := Lag{Messages: a.Messages + b.Messages, Oldest: timestamp.Earliest(a.Oldest, b.Oldest)}
	if a.Messages < 0 || b.Messages < 0 {
		sum.Messages = -1
	}
	return sum
}

// flag returns 1 for true and 0 for false.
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
