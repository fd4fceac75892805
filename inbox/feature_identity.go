package inbox

import (
	"context"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// This file tells messages apart where the key cannot: a message has no valid key, or a later event has
// the same one.

// keylessID names the parked row of a message without a valid key. Redeliveries get the same name and
// share the row. Messages that differ in anything a key function can read must not. The loop never claims
// the name.
func keylessID(m *broker.Message) string {
	parts := []string{m.Source, m.Position.String(), string(m.Key), string(m.Body)}
	id := ""
	if !m.Position.Known {
		id = m.ID
	}
	if !m.Position.Known && !isWebhook(m) { // A producer may omit or repeat the id.
		if !m.Time.IsZero() {
			parts = append(parts, millis(m.Time))
		}
		for _, h := range m.Headers {
			if !countsDeliveries(h.Name) {
				parts = append(parts, h.Name, string(h.Value))
			}
		}
	}
	h := handling.Hash(parts...)
	h.Write([]byte(id)) // The id has no length prefix, to match the names that are already stored.
	return column.Keyless(h.Sum(nil))
}

// isWebhook reports whether m's id is a partner's event id. That identifies the event, while its headers
// and parts of its body change when the partner resends it.
func isWebhook(m *broker.Message) bool { return m.ID != "" && strings.HasPrefix(m.Source, "webhook:") }

// countsDeliveries reports whether RabbitMQ changes the header between deliveries of one message.
func countsDeliveries(name string) bool {
	return name == "x-delivery-count" || name == "x-acquired-count" || strings.HasPrefix(name, "x-death") ||
		strings.HasPrefix(name, "x-first-death-") || strings.HasPrefix(name, "x-last-death-")
}

// millis formats a time with the precision that survives every broker and the parked table.
func millis(t time.Time) string { return strconv.FormatInt(t.UnixMilli(), 10) }

// withCause tells the outbox which message is being handled in tx. A bulk handler's set has no single
// message key, and has a tenant only if all its messages share it.
func (c *Consumer[Tx]) withCause(ctx context.Context, tx Tx, messages []*Message, stopping <-chan struct{}) context.Context {
	m := messages[0]
	from := handling.Cause{Tenant: m.Tenant, Consumer: m.Consumer, Logger: c.cfg.Logger, Stopping: stopping}
	switch {
	case len(messages) == 1:
		from.MessageKey = m.MessageKey
		from.Headers = m.Headers
	case slices.ContainsFunc(messages, func(other *Message) bool { return other.Tenant != m.Tenant }):
		from.Tenant = ""
	}
	return handling.WithRun(ctx, from, tx, c.setup.identity, func(tenant, key string) (handling.Origin, bool) {
		i := slices.IndexFunc(messages, func(m *Message) bool { return m.MessageKey == key && m.Tenant == tenant })
		if i < 0 {
			return handling.Origin{}, false
		}
		return c.origin(messages[i])
	})
}

// origin identifies the event from which outbox ids derive. It hashes the key together with data, such as
// an id, a time or a position, that differs for a later event with the same key. It prefers the data that
// duplicates are most likely to share, and returns false if the message has none. The hash must never
// change between releases.
func (c *Consumer[Tx]) origin(m *Message) (handling.Origin, bool) {
	of := func(at time.Time, kind string, evidence ...string) (handling.Origin, bool) {
		unique := kind != "event time" && kind != "id"
		parts := []string{m.Tenant, m.Consumer, c.originKey(m, unique), millis(at), kind}
		return handling.Origin{Time: at, Sum: handling.Sum(append(parts, evidence...)...)}, true
	}
	d := m.delivered
	fingerprint := string(m.fingerprint)
	header := func(name string) string {
		value, _ := d.Headers.Get(name)
		return string(value)
	}
	upstream := header(handling.HeaderID)
	if at, ok := timeOfUUID(upstream); ok {
		return of(at, "outbox", upstream, fingerprint)
	}
	switch {
	case isWebhook(d) && !d.Time.IsZero():
		return of(d.Time, "webhook", d.ID)
	case c.cfg.EventTime != nil && !m.EventTime.IsZero():
		return of(m.EventTime, "event time", fingerprint)
	}
	sent, err := OriginalTime(d)
	if err != nil {
		sent = d.Time
	}
	source := d.Source
	position := d.Position.String()
	id := d.ID
	if IsReplay(d) && header(HeaderSource) != "" {
		source = header(HeaderSource)
		position = header(HeaderPosition)
		id = header(HeaderMessageID)
	}
	keysExpire := c.cfg.Retention > 0
	hasTime := !sent.IsZero()
	if keysExpire {
		hasTime = !timestamp.OrZero(sent).IsZero() // A placeholder recurs too.
	}
	evidence := handling.Evidence{HasTime: hasTime, HasPosition: position != "", HasID: id != "", IsWebhook: isWebhook(d), KeysExpire: keysExpire}
	switch {
	case !evidence.Suffices():
		return handling.Origin{}, false
	case position != "":
		return of(sent, "position", source, position, fingerprint)
	case id != "" || !sent.IsZero():
		return of(sent, "id", id, fingerprint)
	}
	return handling.Origin{}, false
}

var uuid7Pattern = regexp.MustCompile(`^([0-9a-f]{8})-([0-9a-f]{4})-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$`)

// timeOfUUID returns the time in a UUID of version 7, which the outbox makes and no later event repeats.
func timeOfUUID(id string) (time.Time, bool) {
	match := uuid7Pattern.FindStringSubmatch(id)
	if match == nil {
		return time.Time{}, false
	}
	ms, err := strconv.ParseInt(match[1]+match[2], 16, 64)
	return time.UnixMilli(ms), err == nil
}
