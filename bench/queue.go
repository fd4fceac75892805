package bench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ackafter/ackafter/broker"
)

// queue is a RabbitMQ or SQS queue that one pass consumes in place of the topic.
type queue interface {
	// fill publishes the bodies.
	fill(ctx context.Context, bodies [][]byte) error
	// source opens ackafter's adapter with its defaults.
	source(ctx context.Context) (broker.Source, error)
	// readByHand is one worker of the hand-written loop. It runs until ctx ends.
	readByHand(ctx context.Context, j *job) error
	// remove deletes the queue and returns how many messages were not acked.
	remove(ctx context.Context) (left int, err error)
}

// onQueue makes a contestant consume a new queue that holds the topic's messages.
func onQueue(create func(context.Context, *job) (queue, error), consume func(context.Context, *job) error) func(context.Context, *job) error {
	return func(ctx context.Context, j *job) error {
		messages, _, err := generate(j.topic.events, bodySize)
		if err != nil {
			return err
		}
		bodies := make([][]byte, len(messages))
		for i := range messages {
			bodies[i] = messages[i].Value
		}
		if j.queue, err = create(ctx, j); err != nil {
			return fmt.Errorf("create the queue: %w", err)
		}
		if err = j.queue.fill(ctx, bodies); err == nil {
			err = consume(ctx, j)
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
		defer cancel()
		left, removeErr := j.queue.remove(ctx)
		if err == nil && left > 0 {
			err = fmt.Errorf("%w: %d messages were not acked", errWrong, left)
		}
		return errors.Join(err, removeErr)
	}
}

// consumeQueueByHand runs the workers of a queue's hand-written loop.
func consumeQueueByHand(ctx context.Context, j *job) error {
	group, ctx := errgroup.WithContext(ctx)
	for range workers {
		group.Go(func() error { return j.queue.readByHand(ctx, j) })
	}
	group.Go(func() error {
		select {
		case <-j.meter.full:
			return errEnough
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	})
	if err := group.Wait(); !errors.Is(err, errEnough) {
		return err
	}
	return nil
}
