package bench

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/testutil/runnertest"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/webhook"
)

// BenchmarkEventList stores webhook events in one request. ratio compares its rate with that of a request for each event, and
// ratio-4 with four clients that send those at once. tenfold is how much longer a request of ten times the events takes.
func BenchmarkEventList(b *testing.B) {
	onEachDriver(b, everydayDrivers, func(b *testing.B, d everydayDriver, server string, dial dialFunc) {
		service := d.open(b, d.newShop(b, server), dial)
		single, list := service.startEventList(b)
		passes := []struct {
			post            func(events int) time.Duration
			callers, events int
		}{{single, 1, eventsOr(everydayEvents)}, {list, 1, eventsOr(everydayEvents)}, {single, atOnce, eventsOr(everydayEvents)}, {list, 1, 10 * eventsOr(everydayEvents)}}
		results := []*rates{{}, {}, {}, {}}
		require(b, takeTurns(results, repsOr(everydayReps), func(i int) (float64, error) {
			pass := passes[i]
			service.setCallers(pass.callers)
			return float64(pass.events) / pass.post(pass.events).Seconds(), nil
		}))
		b.ReportMetric(0, "ns/op")
		b.ReportMetric(results[1].PerSecond, "msg/s")
		b.ReportMetric(results[1].Ratio, "ratio")
		b.ReportMetric(results[1].PerSecond/results[2].PerSecond, "ratio-4")
		b.ReportMetric(10*results[1].PerSecond/results[3].PerSecond, "tenfold")
		b.Log("range of the ratio:", results[1].rangeText())
	})
}

func (s *service[Tx]) startEventList(tb testing.TB) (single, list func(events int) time.Duration) {
	var stored outcomeCounter
	consumer, err := inbox.New(s.store, consumerName, webhook.Key(), func(context.Context, Tx, *inbox.Message) error { return nil },
		&inbox.Config{Logger: silent, Hooks: []inbox.Hook{&stored}})
	require(tb, err)
	endpoint := func(path string) deliverFunc {
		sender := webhook.Sender{Proof: webhook.HMAC{Header: "X-Hub-Signature-256", Prefix: "sha256="}, Events: path, ID: keyfunc.JSON("orderId")}
		verifier, err := webhook.NewVerifier(sender, webhookSecret)
		require(tb, err)
		handler, err := webhook.Handler(consumer, verifier, &webhook.Config{Endpoint: "/", StoreFirst: true, RespondWithin: time.Minute})
		require(tb, err)
		return overHTTP(tb, handler)
	}
	timed := func(events int, post func()) time.Duration {
		runnertest.Restarting(tb, s.store, consumerName)
		stored.parked.Store(0)
		start := time.Now()
		post()
		took := time.Since(start)
		if got := stored.parked.Load(); got != int64(events) {
			tb.Fatalf("%d of %d events are stored", got, events)
		}
		return took
	}
	postEach := s.callAtOnce(tb, endpoint(""))
	postList := endpoint(".")
	single = func(events int) time.Duration { return timed(events, func() { postEach(events) }) }
	list = func(events int) time.Duration {
		var bodies [][]byte
		for _, m := range newOrders(events) {
			bodies = append(bodies, m.Body)
		}
		request := &broker.Message{Body: slices.Concat([]byte("["), bytes.Join(bodies, []byte(",")), []byte("]"))}
		return timed(events, func() { require(tb, postList(tb.Context(), request)) })
	}
	return single, list
}

type outcomeCounter struct{ parked atomic.Int64 }

func (c *outcomeCounter) OnOutcome(_ context.Context, e inbox.OutcomeEvent) {
	if e.Outcome == inbox.WasParked {
		c.parked.Add(1)
	}
}
