// Package watermill is a recipe to copy: it feeds a consumer from a Watermill router.
package watermill

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/ackafter/ackafter/broker"
)

// PoisonQueue replaces middleware.PoisonQueue, which would take a returned message for a failed one.
func PoisonQueue(publisher message.Publisher, topic string) (message.HandlerMiddleware, error) {
	return middleware.PoisonQueueWithFilter(publisher, topic, func(err error) bool { return !errors.Is(err, broker.ErrReturned) })
}

// Receive runs a new router on a new subscriber until ctx ends, and closes both.
func Receive(ctx context.Context, feed *broker.Feed, router *message.Router, subscriber message.Subscriber, topic string) error {
	// A subscriber that stops takes no more acks, so it has to outlast the running handlers.
	var delivering sync.RWMutex
	subscribed, unsubscribe := context.WithCancel(context.WithoutCancel(ctx))
	defer unsubscribe()
	stop := context.AfterFunc(ctx, func() {
		delivering.Lock()
		defer delivering.Unlock()
		unsubscribe()
	})
	defer stop()

	router.AddConsumerHandler("inbox", topic, subscriber, func(msg *message.Message) error { //nolint:contextcheck // The message has its own.
		delivering.RLock()
		defer delivering.RUnlock()
		m := &broker.Message{ID: msg.UUID, Source: "watermill:" + topic, Body: msg.Payload}
		m.Time, _ = kafka.MessageTimestampFromCtx(msg.Context())
		for _, name := range slices.Sorted(maps.Keys(msg.Metadata)) {
			m.Headers = append(m.Headers, broker.Header{Name: name, Value: []byte(msg.Metadata[name])})
		}
		if err := feed.Deliver(msg.Context(), m, lane(topic, msg)); err != nil {
			return err
		}
		msg.Ack()
		select {
		case <-msg.Context().Done(): // The subscriber has taken the ack.
		case <-time.After(time.Second):
		}
		return nil
	})
	err := router.Run(subscribed)
	return errors.Join(err, subscriber.Close())
}

// lane keeps the order of a Kafka record's key, or of its partition if it has no key. On any other broker it keeps
// the order of the whole topic.
func lane(topic string, msg *message.Message) string {
	partition, fromKafka := kafka.MessagePartitionFromCtx(msg.Context())
	if !fromKafka {
		return topic
	}
	key, _ := kafka.MessageKeyFromCtx(msg.Context())
	return fmt.Sprintf("%s/%d/%s", topic, partition, url.PathEscape(string(key)))
}
