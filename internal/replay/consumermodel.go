package replay

import (
	"bytes"
	"context"
	"crypto/sha256"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/replay/file"
	"github.com/ackafter/ackafter/keyfunc"
)

// consumerModel is what the flags and the database say of a consumer. Unlike a planner, it exists for every key function.
type consumerModel struct {
	settings *Consumer
	reports  []driver.Instance // the newest one is last
	keys     planKeys
	// funcs has the key function, and the previous one while it changes. Otherwise underivable says why it is empty.
	funcs       []keyfunc.Func
	underivable error
}

// readModel also makes e read bodies as the consumer does.
func (c *Consumer) readModel(ctx context.Context, e *Engine, admin *operations.Admin) (*consumerModel, error) {
	definition, err := cli.Timed(ctx, e.Process, func(ctx context.Context) (string, error) { return c.definition(ctx, admin) })
	if err != nil {
		return nil, err
	}
	m := &consumerModel{settings: c}
	m.reports, _ = cli.Timed(ctx, e.Process, func(ctx context.Context) ([]driver.Instance, error) { return admin.Instances(ctx, c.model()) })
	m.keys = reportedKeys(definition, m.reports)
	m.funcs, m.underivable = c.parseKeys(m.keys)
	e.readLike(m.reports)
	return m, nil
}

func (c *Consumer) parseKeys(keys planKeys) ([]keyfunc.Func, error) {
	current, err := c.parseKey(keys.current)
	if err != nil {
		return nil, err
	}
	if keys.previous == "" {
		return []keyfunc.Func{current}, nil
	}
	previous, err := c.parseKey(keys.previous)
	if err != nil {
		return nil, err
	}
	return []keyfunc.Func{current, previous}, nil
}

// lacks reports whether the newest instance is known not to have a setting of driver.Instance.Settings.
func (c *consumerModel) lacks(setting string) bool {
	return len(c.reports) > 0 && !slices.Contains(c.reports[len(c.reports)-1].Settings, setting)
}

// derive returns the names under which the consumer may have handled m.
func (c *consumerModel) derive(m *broker.Message) (names []keyName) {
	var tenant string
	if tenantOf := c.settings.cfg.Tenant; tenantOf != nil {
		var err error
		if tenant, err = tenantOf(m); err != nil {
			return nil
		}
	}
	for _, f := range c.funcs {
		if key, err := keyfunc.Derive(f, m); err == nil {
			names = append(names, keyName{tenant, column.ShortenKey(key)})
		}
	}
	return names
}

// knowsFingerprint reports whether the command can compute the consumer's fingerprints.
func (c *consumerModel) knowsFingerprint() bool {
	if c.settings.Fingerprint == FingerprintBody {
		return c.lacks("Fingerprint")
	}
	return c.settings.Fingerprint != FingerprintNone
}

// hasFingerprint compares m with a stored fingerprint. A webhook's sender may declare its own.
func (c *consumerModel) hasFingerprint(m *broker.Message, stored []byte) (isEqual, isKnown bool) {
	if sum := sha256.Sum256(m.Body); bytes.Equal(sum[:], stored) {
		return true, true
	}
	if len(stored) == 0 || !c.knowsFingerprint() || strings.HasPrefix(m.Source, webhookSource) {
		return false, false
	}
	if c.settings.cfg.Fingerprint == nil {
		return false, true
	}
	sum, err := c.settings.cfg.Fingerprint(m)
	return err == nil && bytes.Equal(sum, stored), true
}

// list returns the key of a stored row.
func (c *consumerModel) list(row *inbox.Record) *listedKey {
	k := &listedKey{row: row, KeyLine: file.KeyLine{
		Consumer: row.Consumer, Tenant: row.Tenant, MessageKey: row.MessageKey, HandledAt: row.ProcessedAt.UTC(),
		Source: row.Source, Position: cli.JSONPosition(row.Position), MessageID: row.MessageID,
	}}
	if isBrokerTime := c.lacks("EventTime"); isBrokerTime {
		k.MessageTime = row.EventTime.UTC()
	}
	return k
}
