package outbox

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/tracing"
)

// The headers that the relay sets. They replace headers with the same names.
const (
	// HeaderID is the message's id, which is the same each time it is sent.
	HeaderID = handling.HeaderID
	// HeaderCause is the key of the message or HTTP request that caused this one, shortened if it has
	// more than 512 bytes. It is absent without a cause, and with Config.OmitCause. The path and
	// query of a request are left out, because they can hold a secret.
	HeaderCause = handling.HeaderCause
)

// The errors of Outbox.Add for bad input. Test with errors.Is.
var (
	// ErrInvalid means that a field of a Message breaks its rule.
	ErrInvalid = errors.New("invalid message")
	// ErrTooLarge means that a Message exceeds Config.MaxMessageBytes.
	ErrTooLarge = errors.New("message is too large")
)

const (
	maxName       = 200 // of a tenant, as in the inbox
	maxID         = 128 // SQS's limit for a deduplication id
	maxHeaderName = 255 // AMQP's limit
)

// Message is a message to publish.
type Message struct {
	// Destination names the publisher in the map that Run gets. It is required: at most 200 bytes of
	// UTF-8, without control characters or surrounding spaces.
	Destination string

	// Key is the broker's key: a Kafka record key, a routing key or an SQS message group. Messages with
	// the same Destination and Key are published in order, one at a time. Empty: no order.
	Key []byte

	// Lane replaces Key for ordering. Set it to the entity's id when many messages share a Key, as they do with a
	// routing key such as "order.paid". It is not sent, but without a Key it chooses the Kafka partition or the SQS
	// FIFO group. If the messages of a lane have different Keys, their readers may not get them in order. Default: Key.
	Lane string

	// Headers are sent in order. A name must have 1 to 255 bytes. If they include traceparent, Add
	// adds no trace context.
	Headers broker.Headers

	// Body is the payload. Nil is a tombstone on Kafka.
	Body []byte

	// ID identifies the message in HeaderID, as the AMQP message-id and as the SQS FIFO deduplication
	// id. Receivers drop a second message with the same ID. It has at most 128 printable ASCII
	// characters without spaces.
	//
	// Default: a UUID, version 7. In the transaction of a handler or a pipeline step it is derived, so it
	// is the same if the causing message is handled again after a restore. It is random in any other
	// transaction. A message with a derived id gets a random SQS deduplication id, which its resends keep.
	//
	// A derived id depends on Config.Identity, the consumer's name, the causing message, the step, Destination,
	// Key, Lane, Tenant, Headers other than a trace context, whether the message is scheduled, and the number
	// of earlier messages of the same run of the handler or step that share all these. That number includes the
	// messages of a savepoint that rolled back. It does not depend on Body or the scheduled time.
	//
	// A later event that reuses an expired key gets new ids. To distinguish such an event from a duplicate, Add uses
	// the first of these that the causing message has: a HeaderID that is a UUID of version 7; a webhook's event id; a
	// time from inbox.Config.EventTime; or a timestamp, together with its position or else its id. In the last case, a
	// copy from "ackafter replay run" counts as its original. If the consumer keeps its keys forever, a position or an
	// id needs no timestamp. With none of these, the id is random.
	ID string

	// Tenant is stored with the row, so that it can be listed and erased by tenant. It is not sent.
	// It has at most 200 bytes of UTF-8 without NUL, or is NoTenant. Default: the causing message's tenant.
	// A scheduled message with an ID has no such default, see Outbox.Schedule.
	Tenant string
}

// NoTenant is the value of a tenant that explicitly means "none". An empty tenant would instead select the tenant of
// the causing message, that is, of the message or request that is being handled.
const NoTenant = "\x00none"

// tenantOf returns the tenant to store.
func tenantOf(named string, from handling.Cause) string {
	if named == NoTenant {
		return ""
	}
	return cmp.Or(named, from.Tenant)
}

// ownHeaders returns a copy of m's headers, without those that the outbox replaces.
func (m *Message) ownHeaders() broker.Headers {
	own := handling.WithoutHeaders(m.Headers, HeaderID, HeaderCause, headerDeduplication, handling.HeaderRepaired, handling.HeaderResent,
		driver.HeaderCauseConsumer, driver.HeaderCauseKey)
	return slices.DeleteFunc(own, tracing.IsLink)
}

// record returns the outbox row for m. from describes the causing message, and trace is the trace context to add.
func (m *Message) record(id string, from handling.Cause, trace broker.Headers) driver.OutboxRecord {
	headers := tracing.Add(m.ownHeaders(), trace)
	// If the causing message belongs to a repair (an operator's rerun of handled messages), pass its mark on.
	if repaired, isRepair := from.Headers.Get(handling.HeaderRepaired); isRepair {
		headers = append(headers, broker.Header{Name: handling.HeaderRepaired, Value: repaired})
	}
	if cause, hasPath := webhookCause(from); hasPath {
		headers = append(headers, broker.Header{Name: HeaderCause, Value: []byte(cause)})
	}
	row := driver.OutboxRecord{
		Lane:   hashLane(cmp.Or(m.Lane, string(m.Key), ownLane(id))),
		Tenant: tenantOf(m.Tenant, from), Consumer: from.Consumer, MessageKey: from.MessageKey,
		Destination: m.Destination,
		Message:     broker.Message{ID: id, Key: m.Key, Headers: headers, Body: m.Body},
	}
	if from.Consumer != "" && from.Tenant != row.Tenant {
		row.CauseTenant = new(from.Tenant)
	}
	return row
}

// ownLane returns the name of the lane of a message without Key and Lane, which no other message shares. The name
// differs from the plain id, because other messages may use that id as their Lane. Releases before 0.7.0 used the plain
// id, so their rows do not count as unordered.
func ownLane(id string) string { return "\x00unordered:" + id }

// hashLane returns the stored form of a lane.
func hashLane(name string) int64 {
	sum := sha256.Sum256([]byte(name))
	return int64(binary.BigEndian.Uint64(sum[:]) >> 1)
}

// outgoing returns the message to publish for a stored row. It adds HeaderID and HeaderCause, and turns the stored
// headerDeduplication into the message's DeduplicationID.
func outgoing(row *driver.OutboxRecord, cfg *Config) *broker.Message {
	m := row.Message
	m.DeduplicationID = m.ID
	m.Unordered = row.Lane == hashLane(ownLane(m.ID))
	m.Headers = append(make(broker.Headers, 0, 2+len(m.Headers)), broker.Header{Name: HeaderID, Value: []byte(m.ID)})
	if cause := sentCause(row); cause != "" && !cfg.OmitCause {
		m.Headers = append(m.Headers, broker.Header{Name: HeaderCause, Value: []byte(cause)})
	}
	for _, h := range row.Message.Headers {
		switch h.Name {
		case headerDeduplication:
			m.DeduplicationID = string(h.Value)
		case HeaderID, HeaderCause:
		default:
			m.Headers = append(m.Headers, h)
		}
	}
	return &m
}

// validate checks a row against the rules of Message. Its error wraps ErrInvalid or ErrTooLarge.
func validate(row *driver.OutboxRecord, maxBytes int) error {
	m := &row.Message
	if err := driver.CheckDestination(row.Destination); err != nil {
		return fmt.Errorf("%w: Destination: %w", ErrInvalid, err)
	}
	if err := checkIdentity(row.Tenant, m.ID); err != nil {
		return err
	}
	size := len(m.Key) + len(m.Body)
	for i, h := range m.Headers {
		if h.Name == "" || len(h.Name) > maxHeaderName {
			return fmt.Errorf("%w: Headers[%d]: the name must have 1 to %d bytes", ErrInvalid, i, maxHeaderName)
		}
		size += len(h.Name) + len(h.Value)
	}
	if size > maxBytes {
		return fmt.Errorf("%w: it has %d bytes, Config.MaxMessageBytes allows %d", ErrTooLarge, size, maxBytes)
	}
	return nil
}

func isName(s string) bool {
	return len(s) <= maxName && utf8.ValidString(s) && !strings.ContainsRune(s, 0)
}

// checkIdentity checks a message's tenant and id. It has nothing to do with Config.Identity.
func checkIdentity(tenant, id string) error {
	if !isName(tenant) {
		return fmt.Errorf("%w: Tenant: must be at most %d bytes of UTF-8 without NUL", ErrInvalid, maxName)
	}
	if id == "" || len(id) > maxID || strings.ContainsFunc(id, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return fmt.Errorf("%w: ID: must have 1 to %d printable ASCII characters and no spaces", ErrInvalid, maxID)
	}
	return nil
}
