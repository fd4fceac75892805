package nats

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/ackafter/ackafter/broker"
)

// Publisher sends to a stream. Connect with nats.ReconnectBufSize(-1), or the client may send a message
// after Publish has failed.
type Publisher struct {
	JetStream jetstream.JetStream
	Subject   func(*broker.Message) string
}

// Publish implements broker.Publisher. It waits for each message, so that none overtakes a failed one.
func (p Publisher) Publish(ctx context.Context, messages ...*broker.Message) error {
	for _, m := range messages {
		msg := nats.NewMsg(p.Subject(m))
		msg.Data = m.Body
		for _, h := range m.Headers {
			if !strings.HasPrefix(h.Name, "Nats-") { // A copied Nats-Msg-Id would drop the message.
				msg.Header.Add(h.Name, string(h.Value))
			}
		}
		_, err := p.JetStream.PublishMsg(ctx, msg, jetstream.WithMsgID(m.DeduplicationID))
		if p.isRejection(ctx, msg.Subject, err) {
			return fmt.Errorf("%w: %w", broker.ErrRejected, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isRejection reports whether sending the same message again would fail too. A full stream is no rejection.
func (p Publisher) isRejection(ctx context.Context, subject string, err error) bool {
	const messageTooLarge, headersTooLarge = 10054, 10097 // for the stream; the client has no names for them
	if refusal, ok := errors.AsType[*jetstream.APIError](err); ok {
		return refusal.ErrorCode == messageTooLarge || refusal.ErrorCode == headersTooLarge
	}
	if errors.Is(err, jetstream.ErrNoStreamResponse) { // A stream without a leader does not respond either.
		_, err = p.JetStream.StreamNameBySubject(ctx, subject)
		return errors.Is(err, jetstream.ErrStreamNotFound) || errors.Is(err, jetstream.ErrInvalidSubject)
	}
	return errors.Is(err, nats.ErrMaxPayload) || errors.Is(err, nats.ErrBadSubject) || errors.Is(err, nats.ErrBadHeaderMsg)
}
