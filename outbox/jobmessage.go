package outbox

import (
	"strconv"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/relaylink"
)

// jobMessage returns the message that a job's consumer gets for an outbox row, and its lane, which is empty for a job
// without order.
func jobMessage(row *driver.OutboxRecord, cfg *Config) (m *broker.Message, lane string) {
	sent := outgoing(row, cfg)
	m = &broker.Message{ID: sent.ID, Source: row.Destination, Key: sent.Key, Headers: sent.Headers, Body: sent.Body, Time: sent.Time}
	if row.Tenant != "" {
		m.Headers = append(m.Headers, broker.Header{Name: relaylink.HeaderTenant, Value: []byte(row.Tenant)})
	}
	m.Headers = append(m.Headers, driver.Cause{Consumer: row.Consumer, MessageKey: row.MessageKey}.Headers()...)
	if !sent.Unordered {
		lane = strconv.FormatInt(row.Lane, 16)
	}
	return m, lane
}
