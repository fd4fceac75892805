package inbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

func TestFlowControlPageQuotesTestedCode(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "../docs/flow-control.md", "example_flow_test.go")
}

func ExamplePostpone() {
	_, store, remove := openShop()
	defer remove()
	ship := func(context.Context, *sql.Tx, *inbox.Message) error {
		return inbox.Postpone(errors.New("the address is not confirmed yet"), time.Minute)
	}
	consumer, err := inbox.New(store, "shipping", keyfunc.JSON("orderId"), ship, quiet)
	if err != nil {
		panic(err)
	}
	_, err = consumer.Process(context.Background(), &broker.Message{Body: []byte(`{"orderId":"A1"}`)})
	fmt.Println(inbox.RetryDelay(err))
	// Output: 1m0s true
}

func ExampleOutage() {
	_, store, remove := openShop()
	defer remove()
	errTooManyRequests := errors.New("429")
	charge := func(context.Context, *sql.Tx, *inbox.Message) error {
		return &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("connection refused")}
	}

	config := &inbox.Config{
		CircuitBreaker: true,
		RateLimit:      5, // messages a second, in this process
		Retry: inbox.Retry{Classify: func(err error) error {
			if _, ok := errors.AsType[*net.OpError](err); ok {
				return inbox.Outage(err)
			}
			if errors.Is(err, errTooManyRequests) {
				return inbox.Postpone(err, time.Second)
			}
			return err
		}},
	}

	config.Logger = quiet.Logger
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("orderId"), charge, config)
	if err != nil {
		panic(err)
	}
	for _, body := range []string{`{"orderId":"A1"}`, `{"orderId":"A2"}`} {
		_, err := consumer.Process(context.Background(), &broker.Message{Body: []byte(body)})
		fmt.Println("failed:", err != nil, "pauses:", len(consumer.Health().Pauses))
	}
	fmt.Println(consumer.Health().Pauses[0].Reason)
	// Output:
	// failed: true pauses: 0
	// failed: true pauses: 1
	// dependency
}
