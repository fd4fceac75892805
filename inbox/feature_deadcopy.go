package inbox

import (
	"context"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/loop/job"
)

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

const maxCopyError = 500

// newCopier returns the job that publishes the copies, or nil if this process publishes none.
func (r *runner[Tx]) newCopier() *job.Copier {
	c := r.consumer
	if c.cfg.Parking.CopyDead == nil || c.cfg.Parking.Poll <= 0 {
		return nil
	}
	return job.NewCopier(job.CopierConfig{
		Env: r.env(), Store: c.store, Publish: c.publishCopies, Interval: c.cfg.Parking.Poll, Timeout: c.cfg.AckTimeout,
		OnRound: func(copied, failed int, err error) {
			notify(r.workCtx, c.cfg.Hooks, OnDeadCopy.OnDeadCopy, DeadCopyEvent{Consumer: c.name, Copied: copied, Failed: failed, Err: err})
		},
	})
}

// wakeCopier asks for the copy of a message that has just become a dead letter.
func (r *runner[Tx]) wakeCopier(t *task) {
	if isNewDeadLetter := t.result.reason != "" && t.result.outcome != WasParked; isNewDeadLetter {
		r.jobs.copier.Wake()
	}
}

// publishCopies publishes copies of dead letters to Parking.CopyDead.
func (c *Consumer[Tx]) publishCopies(ctx context.Context, rows []*driver.ParkedRecord) error {
	copies := make([]*broker.Message, len(rows))
	for i, row := range rows {
		copies[i] = newCopy(row)
	}
	return protect(func() error { return c.cfg.Parking.CopyDead.Publish(ctx, copies...) })
}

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
		if !isCopyHeader(h.Name) {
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

// datedAhead reports whether a copy of m needs another time. By default Kafka 4 rejects
// timestamps that are more than an hour ahead.
func datedAhead(m *broker.Message, now time.Time) bool { return m.Time.After(now.Add(time.Minute)) }

// isCopyHeader ignores case, because some brokers change it.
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
