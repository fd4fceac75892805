package kafka

import (
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/kafka/consume"
)

// maxTimestampAge is the age up to which a message with RetainFromNow keeps its Time as the timestamp.
const maxTimestampAge = time.Second

// timestamp returns the timestamp of m's record, and the value of headerCreated or nil.
func (c *PublisherConfig) timestamp(m *broker.Message, now time.Time) (stamp time.Time, created []byte) {
	switch {
	case m.Time.IsZero():
		return now, nil
	case consume.Overflows(m.Time): // Only the header can hold it.
	case !m.RetainFromNow || c.KeepTimestamps || now.Sub(m.Time) <= maxTimestampAge:
		return m.Time, nil
	}
	// Truncate to a timestamp's precision, so that a resent record has the same time as the first.
	return now, m.Time.UTC().Truncate(time.Millisecond).AppendFormat(nil, time.RFC3339Nano)
}
