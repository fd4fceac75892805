package broker_test

import (
	"context"
	"fmt"

	"github.com/ackafter/ackafter/broker"
)

func ExampleNewFedSource() {
	source := broker.NewFedSource(func(ctx context.Context, feed *broker.Feed) error {
		for offset := 0; ; offset++ {
			m := &broker.Message{ID: fmt.Sprint("orders/", offset)} // Your client fetches it.
			if err := feed.Deliver(ctx, m, "customer-17"); err != nil {
				fmt.Println("give back", m.ID)
				return err
			}
			fmt.Println("ack", m.ID)
		}
	}, &broker.FeedConfig{Endpoint: "mybroker:orders"})

	// A service leaves the rest to consumer.Run(ctx, source).
	ctx := context.Background()
	fmt.Println(source.Describe(ctx).Endpoints)
	deliveries, err := source.Receive(ctx, 1)
	if err != nil {
		panic(err)
	}
	if err := deliveries[0].Ack(ctx); err != nil {
		panic(err)
	}
	if err := source.Close(ctx); err != nil {
		panic(err)
	}
	// Output:
	// [mybroker:orders]
	// ack orders/0
	// give back orders/1
}
