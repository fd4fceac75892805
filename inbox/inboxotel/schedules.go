package inboxotel

import (
	"context"
	"time"

	"go.opentelemetry.io/otel/metric"
)

// WatchSchedules implements tracing.Recorder.
func (r recorder) WatchSchedules(overdue func() map[string]time.Duration) (stop func() error, err error) {
	return r.watch(newMeasurement("read the schedules", func(context.Context) (observation, error) {
		all := overdue()
		return observation{"schedules", func(o metric.Observer) {
			for name, d := range all {
				o.ObserveFloat64(r.gauges.scheduleOverdue, d.Seconds(), metric.WithAttributes(attrConsumer.String(name)))
			}
		}}, nil
	}))
}
