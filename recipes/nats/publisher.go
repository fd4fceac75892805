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
		invalid := errors.Is(err, nats.ErrMaxPayload) || errors.Is(err, nats.ErrBadSubject) || errors.Is(err, nats.ErrBadHeaderMsg)
		if invalid {
			return fmt.Errorf("%w: %w", broker.ErrRejected, err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
