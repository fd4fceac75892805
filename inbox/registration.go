package inbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/eventlist"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/registration"
)

// Changes declares deliberate differences from what is stored under a consumer's name, which are otherwise an ErrRegistration.
// The zero value declares none. A name in its lists may end in *, which matches any rest. Its fields are:
//
//   - Beside lists other names that handle the same topics or routes. Without it, a new name that reads what another has
//     handled counts as renamed.
//   - Adds lists groups, queues and webhook endpoints that the name has not used before. The earlier ones stay valid.
//   - Keys accepts that keys get or lose their tenant. A duplicate of a message from before the change then runs again.
//     Remove it after the deploy. The earlier form can start for one more Retention, and its duplicates run again too.
//
// Topics change freely, and another's start never stops a running process. A new group, queue or endpoint needs no entry while
// the process also uses the stored ones. If two consumers of one database use equal queue names on two RabbitMQ clusters, the
// clusters need different names. A new webhook also rejects an event that an older one has handled before it started. An
// idempotent endpoint that rejects a route stays ready if it has accepted another.
type Changes = registration.Changes

// registrationHandle keeps the embedded field of Consumer unexported.
type registrationHandle = registration.Handle

func (c *Consumer[Tx]) newRegistration() registration.Handle {
	cfg := registration.Config{
		Registrant: driver.Registrant{Consumer: c.name}, Process: c.cfg.Worker, Changes: c.cfg.Changes, HasTenants: c.cfg.Tenant != nil,
		Definitions: []string{c.key.Definition(), c.cfg.ReplacesKey}, Register: c.register,
	}
	claimed := c.key // the function that has to derive the keys that exist
	if c.cfg.PreviousKey != nil {
		claimed = c.cfg.PreviousKey
		cfg.Definitions[1] = claimed.Definition()
	}
	cfg.KeyHasEndpoint = strings.Contains(c.key.Definition()+claimed.Definition(), eventlist.HeaderEndpoint)
	if escaping, ok := claimed.(interface{ Arity() int }); ok {
		cfg.KeyParts = escaping.Arity()
	}
	return registration.NewHandle(registration.New(c.store, cfg))
}

// prepareFor is prepare for a message of Process or Park. It also registers where the message comes from.
func (c *Consumer[Tx]) prepareFor(ctx context.Context, m *broker.Message) error {
	if err := c.prepare(ctx, c.callUses()); err != nil {
		return err
	}
	route := registration.RouteOf(ctx, m)
	err := registration.Of(c).AdmitRoute(ctx, route)
	if err == nil && route.IsWebhook() {
		err = registration.Of(c).AdmitEvent(ctx, func(ctx context.Context, consumer, endpoint string) (time.Time, error) {
			return c.handledAt(ctx, consumer, eventlist.AtEndpoint(m, endpoint))
		})
	}
	if err != nil {
		return fmt.Errorf("inbox: consumer %q: register: %w", c.name, err)
	}
	return nil
}

// handledAt returns when another consumer with the same key function has handled a message with the same fingerprint, or zero.
func (c *Consumer[Tx]) handledAt(ctx context.Context, consumer string, m *broker.Message) (time.Time, error) {
	claim, err := c.derive(m)
	if err != nil {
		return time.Time{}, nil //nolint:nilerr // No consumer has its key.
	}
	claim.Consumer = consumer
	record, err := c.store.Lookup(ctx, claim.Key)
	switch {
	case errors.Is(err, ErrNotFound):
		return time.Time{}, nil
	case err != nil || !bytes.Equal(record.Fingerprint, claim.Fingerprint): // Two senders may use the same ids.
		return time.Time{}, err
	}
	return record.ProcessedAt, nil
}

// register stores the key's definition. With Config.PreviousKey it keeps the previous one, so that the old release can start.
func (c *Consumer[Tx]) register(ctx context.Context) error {
	c.setup.identity = handling.LegacyIdentity
	r := driver.Registration{
		Consumer:      c.name,
		KeyDefinition: c.key.Definition(),
		Replaces:      c.cfg.ReplacesKey,
		Retention:     c.cfg.Retention,
		Identity:      &c.setup.identity,
	}
	if c.cfg.PreviousKey != nil {
		previous := r
		previous.KeyDefinition = c.cfg.PreviousKey.Definition()
		previous.Replaces = ""
		err := c.store.Register(ctx, previous)
		refused, ok := errors.AsType[*KeyDefinitionError](err)
		changeIsComplete := ok && refused.Stored == r.KeyDefinition
		if !changeIsComplete {
			return err
		}
	}
	return c.store.Register(ctx, r)
}
