package consume

import (
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/kafka/wire"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// HeaderCreated holds a message's Time, in RFC 3339 and UTC, if the record's timestamp is the time of
// publication instead. Kafka counts retention from the timestamp.
const HeaderCreated = "ackafter-created"

// Overflows reports whether kafka-go, which counts nanoseconds, would write t as another time. That time can
// be past the topic's retention.
func Overflows(t time.Time) bool { return !time.Unix(0, t.UnixNano()).Equal(t) }

// RestoreTime moves headerCreated back into the record's time. It leaves the header if the topic replaces
// its producers' times, or if our publisher cannot have written it. It also clears a placeholder for "no time".
func RestoreTime(r *wire.Record) {
	r.Time = timestamp.OrZero(r.Time)
	text, found := r.Headers.Get(HeaderCreated)
	if !found || r.AppendTime {
		return
	}
	if created, err := time.Parse(time.RFC3339Nano, string(text)); err == nil && (created.Before(r.Time) || Overflows(created)) {
		r.Time = time.UnixMilli(created.UnixMilli())
		r.Headers = slices.DeleteFunc(r.Headers, func(h broker.Header) bool { return h.Name == HeaderCreated })
	}
}
