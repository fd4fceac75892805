package inbox

import (
	"regexp"
	"strconv"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// This file computes the origin of a message, which is a hash that identifies its event. The type deriver is declared
// in derive.go.

// origin returns a hash that identifies the event of m. The outbox derives the ids of the messages that the handler
// publishes from it, so that a second run for the same event produces the same ids.
//
// The key alone is not enough, because a later event may reuse it. So the hash also covers data that differs for such
// an event, such as an id, a time or a position. origin prefers the data that duplicates are most likely to share, and
// returns false if the message has none. The hash must never change between releases.
func (dv *deriver) origin(m *Message) (handling.Origin, bool) {
	// of builds the result. kind names the data that identifies the event, and evidence has its values.
	of := func(at time.Time, kind string, evidence ...string) (handling.Origin, bool) {
		unique := kind != "event time" && kind != "id" && kind != "job"
		parts := []string{m.Tenant, m.Consumer, dv.originKey(m, unique), millis(at), kind}
		return handling.Origin{Time: at, Sum: handling.Sum(append(parts, evidence...)...)}, true
	}
	d := m.delivered
	fingerprint := string(m.fingerprint)
	header := func(name string) string {
		value, _ := d.Headers.Get(name)
		return string(value)
	}
	// A keyed job may be added again after a restore, at another time and with another id. So only its key and its
	// arguments identify it. But if its key recurs, the receivers would take the messages of a later run for duplicates.
	// Such a job is identified by its id, like a job without a key.
	if dv.isKeyedJob() && !dv.job.Recurs {
		return of(time.Time{}, "job", fingerprint)
	}
	// The best evidence is the id that the sender's outbox has given the message.
	upstream := header(handling.HeaderID)
	if at, ok := timeOfUUID(upstream); ok {
		return of(at, "outbox", upstream, fingerprint)
	}
	switch {
	case isWebhook(d) && !d.Time.IsZero():
		return of(d.Time, "webhook", d.ID)
	case dv.cfg.EventTime != nil && !m.EventTime.IsZero():
		return of(m.EventTime, "event time", fingerprint)
	}
	// Only the broker's values are left. For a copy that an operator has replayed, use those of the original.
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
	keysExpire := dv.cfg.Retention > 0
	hasTime := !timestamp.OrZero(sent).IsZero() // A placeholder time does not count, because later events have it too.
	switch {
	case keysExpire && !hasTime && !isWebhook(d):
		// A producer may use one id for a recurring command, and a recreated log repeats its positions. Once the key has
		// expired, only a time tells such an event from a duplicate.
		return handling.Origin{}, false
	case position != "":
		return of(sent, "position", source, position, fingerprint)
	case id != "" || !sent.IsZero():
		return of(sent, "id", id, fingerprint)
	}
	return handling.Origin{}, false
}

// originKey returns the key that goes into the origin's hash. During a key change (see Config.PreviousKey) that is the
// previous key, so that the old and the new release derive the same outbox ids. But if two events could then get the
// same ids, it is the new key. unique says that the other data in the hash already tells all events apart.
func (dv *deriver) originKey(m *Message, unique bool) string {
	if m.previousKey == "" {
		return m.MessageKey
	}
	if unique {
		return m.previousKey
	}
	// If the new key derives from the body alone and the fingerprint is the body's hash, events with different new keys
	// have different fingerprints. The fingerprint is in the hash, so the previous key is safe then too.
	fromBody, _ := dv.messageKey(&broker.Message{Body: m.delivered.Body})
	fingerprintCoversKey := dv.cfg.Fingerprint == nil && declaredFingerprint(m.delivered) == nil && fromBody == m.MessageKey
	if fingerprintCoversKey {
		return m.previousKey
	}
	return m.MessageKey
}

var uuid7Pattern = regexp.MustCompile(`^([0-9a-f]{8})-([0-9a-f]{4})-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$`)

// timeOfUUID returns the time in id, and false if id is not a UUID of version 7. The outbox gives its messages such
// ids, and no later event repeats one.
func timeOfUUID(id string) (time.Time, bool) {
	match := uuid7Pattern.FindStringSubmatch(id)
	if match == nil {
		return time.Time{}, false
	}
	ms, err := strconv.ParseInt(match[1]+match[2], 16, 64)
	return time.UnixMilli(ms), err == nil
}
