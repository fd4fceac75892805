package sqs

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/brokertest"
)

// TestPublisherConformance checks the rules that hold for every publisher.
func TestPublisherConformance(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name    string
		fifo    bool
		without []brokertest.Feature
	}{
		{"standard", false, []brokertest.Feature{brokertest.Lanes}},
		{"fifo", true, nil},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			address := serverURL(t)
			brokertest.RunPublisher(t, brokertest.PublisherHarness{
				Setup: func(t testing.TB) brokertest.Outlet { return newOutlet(t, address, row.fifo) },
				// An empty key is none, and SQS sets the time.
				Without:    append(row.without, brokertest.NilKey, brokertest.Times),
				OneAttempt: true,
				Timing:     brokertest.Timing{Quiet: 500 * time.Millisecond, Wait: 60 * time.Second, Prompt: 10 * time.Second},
			})
		})
	}
}

func newOutlet(t testing.TB, address string, fifo bool) brokertest.Outlet {
	name, _ := newQueue(t, newTestClient(t, address, nil), fifo)
	network := &cuttable{transport: &http.Transport{MaxIdleConnsPerHost: 50}}
	t.Cleanup(network.transport.CloseIdleConnections)
	return brokertest.Outlet{
		Open: func(ctx context.Context) (broker.Publisher, error) {
			return OpenPublisher(ctx, name, &PublisherConfig{
				Client: newTestClient(t, address, network), MaxBackoff: 200 * time.Millisecond, RequestTimeout: 20 * time.Second, Logger: quiet(),
			})
		},
		Source: func(ctx context.Context) (broker.Source, error) {
			return Open(ctx, name, &Config{Client: newTestClient(t, address, nil), WaitTime: time.Second, RequestTimeout: 20 * time.Second, Logger: quiet()})
		},
		Cut: func(context.Context) (func() error, error) {
			network.set(true)
			return func() error { network.set(false); return nil }, nil
		},
	}
}
