package inboxotel_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/ackafter/ackafter/inbox/inboxotel"
)

func TestBadMeasurementsTakeNoOthersWithThem(t *testing.T) { //nolint:paralleltest // It sets the global error handler.
	var reported error
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) { reported = errors.Join(reported, err) }))
	defer otel.SetErrorHandler(otel.ErrorHandlerFunc(func(error) {}))
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, inboxotel.Config{})
		var hanging atomic.Int32
		waitsForPool := func(ctx context.Context) (inboxotel.Parked, error) {
			<-ctx.Done()
			return inboxotel.Parked{}, ctx.Err()
		}
		err := errors.Join(
			second(r.WatchParked("waits", waitsForPool)),
			second(r.WatchParked("waits too", waitsForPool)),
			second(r.WatchParked("fails", func(context.Context) (inboxotel.Parked, error) { return inboxotel.Parked{}, errors.New("down") })),
			second(r.WatchLag("panics", func() []inboxotel.Lag { panic("a bug") })),
			second(r.WatchLag("hangs", func() []inboxotel.Lag {
				hanging.Add(1)
				<-t.Context().Done()
				return nil
			})),
			second(r.WatchParked("good", func(ctx context.Context) (inboxotel.Parked, error) { return inboxotel.Parked{}, ctx.Err() })),
		)
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		r.want(t, "ackafter.inbox.parked.oldest", map[string]float64{"consumer=good": 0})
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("the collection took %v of simulated time", took)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := r.reader.Collect(ctx, &metricdata.ResourceMetrics{}); err != nil || hanging.Load() != 1 {
			t.Errorf("with a short deadline: %v, and %d calls hang", err, hanging.Load())
		}
	})
	for _, name := range []string{`"waits"`, `"waits too"`, `"fails"`, `"panics"`, `"hangs"`} {
		if reported == nil || !strings.Contains(reported.Error(), name) {
			t.Errorf("the error handler has not heard of %s: %v", name, reported)
		}
	}
}
