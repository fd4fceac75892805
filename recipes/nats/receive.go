// Package nats is a recipe to copy: it feeds a consumer from NATS JetStream, and publishes an outbox there.
package nats

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/ackafter/ackafter/broker"
)

// Receive reads a durable pull consumer until ctx ends. It fetches one message at a time, because AckWait
// also runs for a message in the client's buffer.
func Receive(ctx context.Context, feed *broker.Feed, js jetstream.JetStream, stream, durable string) error {
	consumer, err := js.Consumer(ctx, stream, durable)
	if err != nil {
		return err
	}
	if consumer.CachedInfo().Config.AckPolicy == jetstream.AckNonePolicy {
		return errors.New("the JetStream consumer takes no acks, so a crash would lose messages")
	}
	for ctx.Err() == nil {
		if !js.Conn().IsConnected() {
			return nats.ErrDisconnected
		}
		feed.SetHealth(nil)
		fetch, cancel := context.WithTimeout(ctx, 5*time.Second)
		msg, err := consumer.Next(jetstream.FetchContext(fetch))
		cancel()
		if errors.Is(err, nats.ErrTimeout) || errors.Is(err, context.DeadlineExceeded) {
			if _, err := consumer.Info(ctx); err != nil { // A silent server looks like an empty stream.
				return err
			}
			continue
		}
		if err != nil {
			return err
		}
		if err := deliver(ctx, feed, msg, &consumer.CachedInfo().Config); err != nil {
			return err
		}
	}
	return nil
}

func deliver(ctx context.Context, feed *broker.Feed, msg jetstream.Msg, config *jetstream.ConsumerConfig) error {
	meta, err := msg.Metadata()
	if err != nil {
		return err
	}
	m := &broker.Message{
		ID:     fmt.Sprintf("%s/%d", meta.Stream, meta.Sequence.Stream),
		Source: "nats:" + meta.Stream,
		Key:    []byte(msg.Subject()),
		Body:   msg.Data(),
		Time:   meta.Timestamp,
	}
	for _, name := range slices.Sorted(maps.Keys(msg.Headers())) {
		for _, value := range msg.Headers()[name] {
			m.Headers = append(m.Headers, broker.Header{Name: name, Value: []byte(value)})
		}
	}
	lane := meta.Stream + "/" + meta.Consumer
	if config.MaxAckPending != 1 { // With 1, the server keeps the order across subjects.
		lane += "/" + msg.Subject()
	}
	result := make(chan error, 1)
	go func() { result <- feed.Deliver(ctx, m, lane) }()
	for {
		select {
		case <-time.After(config.AckWait / 3):
			feed.SetHealth(msg.InProgress())
		case err := <-result:
			if err != nil {
				return msg.Nak()
			}
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
			defer cancel()
			return msg.DoubleAck(ctx)
		}
	}
}
