package inbox

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
)

// This file builds the two kinds of copies of a message that are published to a broker: the copy of a dead letter (see
// Parking.CopyDead), and the copy with which an operator replays a message. It also reads their headers.

// The headers of a copy of a dead letter, see Parking.CopyDead. They replace headers with the
// same names.
const (
	// HeaderConsumer is the consumer's name.
	HeaderConsumer = "ackafter-consumer"
	// HeaderReason is the Reason, as it is stored.
	HeaderReason = "ackafter-reason"
	// HeaderError is the first line of the last error, at most 500 bytes. It is absent without an
	// error.
	HeaderError = "ackafter-error"
	// HeaderAttempts is the number of failed attempts.
	HeaderAttempts = "ackafter-attempts"
	// HeaderMessageKey is the key as it is stored: shortened if it has more than 512 bytes, and a
	// generated name if the message has no valid key.
	HeaderMessageKey = "ackafter-message-key"
	// HeaderTenant is the tenant. Left out when there is none.
	HeaderTenant = "ackafter-tenant"
	// HeaderSource, HeaderPosition and HeaderMessageID are Source, Position and ID
	// of the message. Each is left out when the message has none.
	HeaderSource    = "ackafter-source"
	HeaderPosition  = "ackafter-position"
	HeaderMessageID = "ackafter-message-id"
	// HeaderDeadLetter is the row's id, as "ackafter dead show" takes it.
	HeaderDeadLetter = "ackafter-dead-letter"
	// HeaderDied is when it became a dead letter, by the database's clock, in RFC 3339 and UTC.
	HeaderDied = "ackafter-died"
)

// HeaderRedrives counts how often a dead letter was retried because its copy was moved back
// to the consumer's queue. It is absent before the first time.
const HeaderRedrives = "ackafter-redrives"

const maxCopyError = 500

// newCopy returns the message that is published for a dead letter.
func newCopy(row *driver.ParkedRecord) *broker.Message {
	m := row.Message
	position := ""
	if m.Position.Known {
		position = strconv.FormatInt(m.Position.Offset, 10)
	}
	own := broker.Headers{}
	for _, h := range []struct{ name, value string }{
		{HeaderDeadLetter, strconv.FormatInt(row.ID, 10)},
		{HeaderConsumer, row.Consumer},
		{HeaderReason, string(row.Reason)},
		{HeaderError, oneLine(row.Error, maxCopyError)},
		{HeaderAttempts, strconv.Itoa(row.Attempts)},
		{HeaderDied, row.Died.UTC().Format(time.RFC3339)},
		{HeaderMessageKey, row.MessageKey},
		{HeaderTenant, row.Tenant},
		{HeaderSource, m.Source},
		{HeaderPosition, position},
		{HeaderMessageID, m.ID},
	} {
		if h.value != "" {
			own = append(own, broker.Header{Name: h.name, Value: []byte(h.value)})
		}
	}
	c := &broker.Message{ID: m.ID, Key: m.Key, Body: m.Body, Time: m.Time, RetainFromNow: true}
	c.Headers = make(broker.Headers, 0, len(m.Headers)+len(own))
	for _, h := range m.Headers {
		// The key of a job's cause may hold the path of a request, which must not leave the service.
		if !isCopyHeader(h.Name) && h.Name != driver.HeaderCauseKey {
			c.Headers = append(c.Headers, h)
		}
	}
	c.Headers = append(c.Headers, own...)
	if datedAhead(m, row.Died) {
		c.Time = row.Died
		if _, there := m.Headers.Get(HeaderTime); !there {
			c.Headers = append(c.Headers, broker.Header{Name: HeaderTime, Value: []byte(m.Time.UTC().Format(time.RFC3339Nano))})
		}
	}
	return c
}

// datedAhead reports whether m is dated more than a minute after now, so that its copy needs another time. By default
// Kafka 4 rejects timestamps that are more than an hour ahead.
func datedAhead(m *broker.Message, now time.Time) bool { return m.Time.After(now.Add(time.Minute)) }

// isCopyHeader reports whether name is one of the headers that newCopy replaces. It ignores case, because some brokers
// change the case of header names.
func isCopyHeader(name string) bool {
	switch strings.ToLower(name) {
	case HeaderConsumer, HeaderReason, HeaderError, HeaderAttempts, HeaderMessageKey, HeaderTenant,
		HeaderSource, HeaderPosition, HeaderMessageID, HeaderDeadLetter, HeaderDied:
		return true
	}
	return false
}

// oneLine returns the first line of a text, cut to most bytes.
func oneLine(text string, most int) string {
	text, _, _ = strings.Cut(strings.TrimSpace(text), "\n")
	text = strings.TrimRight(text, "\r")
	if len(text) > most {
		for most > 0 && !utf8.RuneStart(text[most]) {
			most--
		}
		text = text[:most]
	}
	return strings.ToValidUTF8(text, "\uFFFD")
}

// "ackafter replay run" adds these headers to the copies that it publishes. It also adds
// HeaderSource, HeaderPosition and HeaderMessageID of the original. A copy of a copy keeps them
// all and gets a new HeaderReplayed. A consumer checks and stores a copy's key with the source, the
// position and the time of the original.
const (
	// HeaderReplayed is when the copy was published, in RFC 3339 and UTC.
	HeaderReplayed = "ackafter-replayed"
	// HeaderTime is the broker's timestamp of the original, in RFC 3339 and UTC, if it had one.
	HeaderTime = "ackafter-time"
)

// NewReplay returns the copy of m that a replay publishes at the time at. The copy has the key, body, id, time and
// headers of m, and also the replay headers, such as HeaderReplayed. If m is dated more than a minute after at, which
// brokers may reject, the copy is dated at, and HeaderTime keeps the original time. The copy has RetainFromNow, so that
// Kafka does not delete it for its age. m is not changed.
func NewReplay(m *broker.Message, at time.Time) *broker.Message {
	r := &broker.Message{ID: m.ID, Key: m.Key, Body: m.Body, Time: m.Time, RetainFromNow: true}
	if datedAhead(m, at) {
		r.Time = at
	}
	own := broker.Headers{{Name: HeaderReplayed, Value: []byte(at.UTC().Format(time.RFC3339Nano))}}
	add := func(name, value string) {
		if _, there := m.Headers.Get(name); !there && value != "" {
			own = append(own, broker.Header{Name: name, Value: []byte(value)})
		}
	}
	if _, copied := m.Headers.Get(HeaderSource); !copied {
		add(HeaderSource, m.Source)
		add(HeaderPosition, m.Position.String())
		add(HeaderMessageID, m.ID)
	}
	if !m.Time.IsZero() {
		add(HeaderTime, m.Time.UTC().Format(time.RFC3339Nano))
	}
	for _, h := range m.Headers {
		if h.Name != HeaderReplayed {
			r.Headers = append(r.Headers, h)
		}
	}
	r.Headers = append(r.Headers, own...)
	return r
}

// IsReplay reports whether m has HeaderReplayed. Any producer can set that header.
func IsReplay(m *broker.Message) bool {
	_, is := m.Headers.Get(HeaderReplayed)
	return is
}

// OriginalTime is a function for Config.EventTime. It returns HeaderTime for a replayed copy, and
// the broker's timestamp for any other message. A consumer without Config.EventTime does the
// same. A HeaderTime that is not in RFC 3339 is an error.
func OriginalTime(m *broker.Message) (time.Time, error) {
	text, there := m.Headers.Get(HeaderTime)
	if !there {
		return m.Time, nil
	}
	at, err := time.Parse(time.RFC3339Nano, string(text))
	if err != nil {
		return time.Time{}, fmt.Errorf("inbox: header %s: is not in RFC 3339", HeaderTime)
	}
	return at, nil
}

// placeOfOriginal returns the source, the position and the time of the message that m is a replayed copy of. It falls
// back to the values of m itself if the headers lack them.
func placeOfOriginal(m *broker.Message) (source string, position broker.Position, sent time.Time) {
	sent, err := OriginalTime(m)
	if err != nil {
		sent = m.Time
	}
	original, _ := m.Headers.Get(HeaderSource)
	if len(original) == 0 {
		return m.Source, m.Position, sent
	}
	text, _ := m.Headers.Get(HeaderPosition)
	if offset, err := strconv.ParseInt(string(text), 10, 64); err == nil && offset >= 0 {
		position = broker.At(offset)
	}
	return string(original), position, sent
}

// isBrokerTime reports whether at is a broker's timestamp, either of m or of the message
// that m is a copy of. A producer's duplicates do not share such a time.
func isBrokerTime(m *broker.Message, at time.Time) bool {
	original, err := OriginalTime(m)
	isOriginalTime := err == nil && at.Equal(original)
	return at.Equal(m.Time) || isOriginalTime
}
