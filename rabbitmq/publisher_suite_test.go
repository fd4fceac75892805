package rabbitmq

import (
	"context"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/brokertest"
)

// TestPublisherConformance checks the rules that hold for every publisher.
func TestPublisherConformance(t *testing.T) {
	t.Parallel()
	url := serverURL(t)
	brokertest.RunPublisher(t, brokertest.PublisherHarness{
		Setup: func(t testing.TB) brokertest.Outlet { return newOutlet(t, url) },
		// A routing key has at most 255 bytes and is never nil, a body neither; a header
		// that was published several times is read as a list.
		Without:    []brokertest.Feature{brokertest.Keys, brokertest.NilKey, brokertest.NilBody, brokertest.RepeatedHeaders},
		OneAttempt: true,
		Timing:     brokertest.Timing{Wait: 60 * time.Second, Prompt: 10 * time.Second},
	})
}

func newOutlet(t testing.TB, url string) brokertest.Outlet {
	name := newName("publisher")
	ch := client(t, url)
	d := Declare{Type: QueueClassic, Exchange: name, ExchangeType: "topic", BindingKeys: []string{"#"}}
	if err := declare(ch, name, d.clone()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_, _ = ch.QueueDelete(name, false, false, false)
		_ = ch.ExchangeDelete(name, false, false)
	})
	network := &cuttable{}
	return brokertest.Outlet{
		Open: func(ctx context.Context) (broker.Publisher, error) {
			return OpenPublisher(ctx, []string{url}, name, &PublisherConfig{
				Dial: network.dial, MaxBackoff: 200 * time.Millisecond, DialTimeout: 20 * time.Second, RequestTimeout: 20 * time.Second, Logger: quiet(),
			})
		},
		Source: func(ctx context.Context) (broker.Source, error) {
			return Open(ctx, []string{url}, name, &Config{DialTimeout: 20 * time.Second, RequestTimeout: 20 * time.Second, Logger: quiet()})
		},
		Cut: func(context.Context) (func() error, error) {
			network.cut()
			return network.restore, nil
		},
	}
}
