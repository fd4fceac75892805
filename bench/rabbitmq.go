package bench

import (
	"context"
	"errors"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/rabbitmq"
)

// rabbitPrefetch is the adapter's default, which the workers of the loop share.
const rabbitPrefetch = 200

// rabbitQueue is a durable classic queue.
type rabbitQueue struct {
	url, name string
	conn      *amqp.Connection
	channel   *amqp.Channel
}

func newRabbitQueue(_ context.Context, j *job) (_ queue, err error) {
	q := &rabbitQueue{url: j.servers.rabbitmq, name: j.group}
	if q.conn, err = amqp.Dial(q.url); err != nil {
		return nil, err
	}
	if q.channel, err = q.conn.Channel(); err == nil {
		_, err = q.channel.QueueDeclare(q.name, true, false, false, false, nil)
	}
	if err != nil {
		return nil, errors.Join(err, q.conn.Close())
	}
	return q, nil
}

func (q *rabbitQueue) fill(ctx context.Context, bodies [][]byte) error {
	err := q.channel.Confirm(false)
	var last *amqp.DeferredConfirmation
	for i := 0; i < len(bodies) && err == nil; i++ {
		last, err = q.channel.PublishWithDeferredConfirmWithContext(ctx, "", q.name, false, false, amqp.Publishing{Body: bodies[i], DeliveryMode: amqp.Persistent})
	}
	if err == nil {
		_, err = last.WaitContext(ctx)
	}
	return err
}

func (q *rabbitQueue) source(ctx context.Context) (broker.Source, error) {
	return rabbitmq.Open(ctx, []string{q.url}, q.name, &rabbitmq.Config{Logger: silent})
}

func (q *rabbitQueue) readByHand(ctx context.Context, j *job) error {
	channel, err := q.conn.Channel()
	if err != nil {
		return err
	}
	defer func() { _ = channel.Close() }()
	if err := channel.Qos(rabbitPrefetch/workers, 0, false); err != nil {
		return err
	}
	deliveries, err := channel.ConsumeWithContext(ctx, q.name, "", false, false, false, false, nil)
	if err != nil {
		return err
	}
	for d := range deliveries {
		if err := j.bookByHand(ctx, d.Body); err != nil {
			return err
		}
		j.meter.commit(1)
		if err := d.Ack(false); err != nil {
			return err
		}
		j.meter.done(time.Time{})
	}
	return amqp.ErrClosed
}

func (q *rabbitQueue) remove(context.Context) (int, error) {
	left, err := q.channel.QueueDelete(q.name, false, false, false)
	return left, errors.Join(err, q.conn.Close())
}
