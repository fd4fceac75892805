package broker

import "context"

// Publisher sends messages to a topic, an exchange or a queue. It reconnects by itself. Package inbox
// uses it for copies of dead letters. Handlers must not use it for messages that must be published
// exactly once.
type Publisher interface {
	// Publish sends messages in order. It returns nil when the broker has confirmed them all, with the
	// strongest durability that the broker offers. After an error, any of the messages may or may not be
	// stored, so resending can create duplicates. Body, Headers and Key are sent where the broker supports
	// them; Source and Position are not. Publish obeys ctx and may be called concurrently. With no
	// messages it returns nil.
	Publish(ctx context.Context, messages ...*Message) error
}
