package broker

import (
	"context"
	"errors"
)

// Publisher sends messages to a topic, an exchange or a queue. It reconnects by itself. Package outbox
// relays to it, and package inbox uses it for copies of dead letters. A handler that calls it directly
// publishes even if its transaction rolls back.
type Publisher interface {
	// Publish sends messages in order. It returns nil when the broker has confirmed them all, with the
	// strongest durability that the broker offers. After an error, any of the messages may or may not be
	// stored, so resending can create duplicates. Body, Headers and Key are sent where the broker supports
	// them; Source and Position are not. Publish obeys ctx and may be called concurrently. With no
	// messages it returns nil. It must send nothing after it has returned, because the caller may go on
	// to publish later messages elsewhere.
	Publish(ctx context.Context, messages ...*Message) error
}

// ErrRejected is wrapped by an error of Publisher.Publish if sending the same messages again will fail too,
// because one is too large or invalid, or its topic or queue does not exist. An outage or a missing permission
// is not a rejection. Test with errors.Is.
var ErrRejected = errors.New("the broker rejects the message")

// PartialError is an optional interface of an error of Publisher.Publish. It spares the caller from resending
// the messages that the broker has confirmed. Find it with errors.As. It must describe the whole call, so a
// wrapper that reorders messages or has several publishers must not return the PartialError of a custom
// publisher. It may return the errors of the packages kafka, rabbitmq and sqs to an outbox's relay, which
// verifies them.
type PartialError interface {
	error
	// Unconfirmed returns the indexes of the messages that may not be stored. All others are confirmed.
	Unconfirmed() []int
}
