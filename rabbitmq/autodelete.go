package rabbitmq

import (
	"context"
	"errors"
	"slices"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"
)

// warnIfAutoDelete logs a warning if the broker at host reveals that the queue is auto-delete.
func (s *Source) warnIfAutoDelete(ctx context.Context, host string) {
	if s.cfg.Declare != nil || s.cfg.Stream != nil {
		return // Declare refuses such a queue with ErrMismatch, and a stream cannot be one.
	}
	switch autoDelete, err := s.isAutoDelete(ctx, host); {
	case err != nil:
		s.log.DebugContext(ctx, "rabbitmq: cannot tell whether the queue is auto-delete", "error", err)
	case autoDelete:
		s.log.WarnContext(ctx, "rabbitmq: the queue is auto-delete: a pause or a lost connection can delete it with its messages")
	}
}

// isAutoDelete checks the queue on a connection of its own, because a timeout closes the connection. So does
// RabbitMQ 4.3 when it refuses a transient queue.
func (s *Source) isAutoDelete(ctx context.Context, host string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	reachable := slices.IndexFunc(s.dialer.addresses, func(a address) bool { return a.host == host })
	conn, err := s.dialer.connectTo(ctx, s.dialer.addresses[reachable])
	if err != nil {
		return false, err
	}
	defer func() { _ = conn.shut(ctx) }() // It is closed even after an error.
	var property string
	err = conn.call(ctx, func() (err error) {
		property, err = firstDifference(conn, s.queue, true)
		if property == "durable" {
			property, err = firstDifference(conn, s.queue, false)
		}
		return err
	})
	return property == "auto_delete", err
}

// firstDifference declares the queue without auto-delete, and returns the property for which the broker refuses
// that. AMQP has no request that reads a queue's properties. RabbitMQ compares durable, then auto_delete, then
// the arguments. An argument that is invalid for every queue type keeps it from creating a missing queue.
func firstDifference(conn *connection, queue string, durable bool) (string, error) {
	ch, err := conn.Channel() // The refusal closes it.
	if err != nil {
		return "", err
	}
	invalid := amqp.Table{"x-max-length-bytes": "ackafter only checks for auto-delete"}
	_, err = ch.QueueDeclare(queue, durable, false, false, false, invalid)
	refusal, ok := errors.AsType[*amqp.Error](err)
	if !ok {
		return "", err
	}
	rest, ok := strings.CutPrefix(refusal.Reason, "PRECONDITION_FAILED - inequivalent arg '")
	if !ok {
		return "", err
	}
	property, _, _ := strings.Cut(rest, "'")
	return property, nil
}
