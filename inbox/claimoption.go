package inbox

import (
	"cmp"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// ClaimOption is an option of Store.Claim and Store.SaveResult.
type ClaimOption = driver.ClaimOption

// WithTenant scopes the key by tenant. Default: no tenant.
func WithTenant(tenant string) ClaimOption { return func(c *driver.Claim) { c.Tenant = tenant } }

// WithFingerprint makes the same key with another fingerprint a Conflict. Default: no comparison.
func WithFingerprint(fingerprint []byte) ClaimOption {
	return func(c *driver.Claim) { c.Fingerprint = fingerprint }
}

// WithRetention sets how long the key is kept. Zero: DefaultRetention. Negative: for ever.
func WithRetention(d time.Duration) ClaimOption {
	return func(c *driver.Claim) { c.Retention = cmp.Or(d, DefaultRetention) }
}

// WithMessage stores the id, source, position, time and trace id of m with the key.
func WithMessage(m *broker.Message) ClaimOption {
	return func(c *driver.Claim) {
		c.MessageID = m.ID
		c.Source = m.Source
		c.Position = m.Position
		c.EventTime = timestamp.OrZero(m.Time)
		c.TraceID = traceID(m.Headers)
	}
}
