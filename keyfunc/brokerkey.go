package keyfunc

import "github.com/ackafter/ackafter/broker"

// BrokerKey uses broker.Message.Key: a Kafka record key, an AMQP routing key or an SQS message group.
// That is a business key only if the producer sets a different one for every event. If it only groups
// events, such as those of one customer, Join it with a value that distinguishes them.
//
// A nil key is ErrMissing, and an empty one is invalid. A binary key, such as an 8-byte number or an
// Avro record, is usually invalid too, because it is not UTF-8 or has a NUL. Use [Custom] to encode it
// in hex.
func BrokerKey() Func { return newFunc("broker-key", brokerKeyPart{}) }

type brokerKeyPart struct{}

func (brokerKeyPart) appendKey(dst []byte, m *broker.Message) ([]byte, error) {
	if m.Key == nil {
		return dst, missing("broker-key", "", "message has no broker key")
	}
	return appendText(dst, "broker-key", "", m.Key)
}

func (brokerKeyPart) text() string { return "broker-key" }
func (brokerKeyPart) arity() int   { return 1 }

// MessageID uses broker.Message.ID. It is the last resort, because it recognizes only redeliveries of
// one publication. An event gets a new id, and is handled again, if it is replayed into another topic,
// mirrored, moved to another broker, or published again after a lost confirmation. Prefer any key that
// the producer puts into the message.
//
// An empty ID is ErrMissing.
func MessageID() Func { return newFunc("message-id", messageIDPart{}) }

type messageIDPart struct{}

func (messageIDPart) appendKey(dst []byte, m *broker.Message) ([]byte, error) {
	if m.ID == "" {
		return dst, missing("message-id", "", "message has no id")
	}
	return appendText(dst, "message-id", "", m.ID)
}

func (messageIDPart) text() string { return "message-id" }
func (messageIDPart) arity() int   { return 1 }
