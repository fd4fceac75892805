// Package pubsub is a recipe to copy: it feeds a consumer from Google Pub/Sub.
package pubsub

import (
	"context"
	"maps"
	"slices"
	"time"

	"cloud.google.com/go/pubsub/v2"

	"github.com/ackafter/ackafter/broker"
)

// Receive reads a subscription until ctx ends. The client extends the ack deadlines.
func Receive(ctx context.Context, feed *broker.Feed, client *pubsub.Client, subscription string) error {
	subscriber := client.Subscriber(subscription)
	subscriber.ReceiveSettings.MaxOutstandingMessages = 32 // A pause returns them all.
	// A message that is in transit when the client stops blocks its ordering key for so long. The default is a minute.
	subscriber.ReceiveSettings.MaxDurationPerAckExtension = 10 * time.Second
	subscriber.ReceiveSettings.MinDurationPerAckExtension = 10 * time.Second // With exactly-once delivery, the default minimum overrides the maximum.
	return subscriber.Receive(ctx, func(ctx context.Context, msg *pubsub.Message) {
		m := &broker.Message{ID: msg.ID, Source: "pubsub:" + subscriber.ID(), Body: msg.Data, Time: msg.PublishTime}
		for _, name := range slices.Sorted(maps.Keys(msg.Attributes)) {
			m.Headers = append(m.Headers, broker.Header{Name: name, Value: []byte(msg.Attributes[name])})
		}
		lane := ""
		if msg.OrderingKey != "" {
			lane = subscriber.ID() + "/" + msg.OrderingKey
		}
		if feed.Deliver(ctx, m, lane) != nil {
			msg.Nack()
			return
		}
		msg.Ack()
	})
}
