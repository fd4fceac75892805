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
	"github.com/ackafter/ackafter/internal/failover"
	"github.com/ackafter/ackafter/internal/handling"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/loop/pause"
	"github.com/ackafter/ackafter/internal/process"
	"github.com/ackafter/ackafter/internal/registration"
	"github.com/ackafter/ackafter/internal/schema/tables"
	"github.com/ackafter/ackafter/keyfunc"
)

// startup checks the tables and registers the consumer, before its first message. Registering compares the consumer
// with what earlier starts have stored under its name, such as the key function and the topics, and rejects a
// difference that would lose or duplicate data. It is safe for concurrent use.
type startup struct {
	*definition
	keys         *deriver
	gate         *pause.Gate
	watch        *failover.Watch
	access       *health.Access // the privileges that have been checked
	registration *registration.Part

	check    *health.StartCheck
	identity string // of the database; set before check passes
}

// prepareToRun checks the tables, registers the consumer with the topics or queues of its source, and reads whether an operator
// has paused it.
func (s *startup) prepareToRun(ctx context.Context, inputs []driver.Binding) error {
	if err := s.prepare(ctx, s.runUses(), inputs...); err != nil {
		return err
	}
	return s.readPause(ctx)
}

// prepareToProcess checks the tables, registers the consumer with the route or endpoint that m comes from, and reads
// whether an operator has paused it.
func (s *startup) prepareToProcess(ctx context.Context, m *broker.Message) error {
	if err := s.prepareFor(ctx, m); err != nil {
		return err
	}
	return s.readPause(ctx)
}

func (s *startup) readPause(ctx context.Context) error {
	if err := s.gate.Refresh(ctx); err != nil {
		return fmt.Errorf("inbox: consumer %q: %w", s.name, err)
	}
	return nil
}

// prepare checks the tables and the privileges, and registers the consumer, unless that has already succeeded. It
// repeats the check after the database has rejected a statement of the inbox. A Run passes the group, topics or queues
// of its source as inputs.
func (s *startup) prepare(ctx context.Context, uses tables.Use, inputs ...driver.Binding) error {
	if s.check.Passed() && s.access.Has(uses) && len(inputs) == 0 {
		return nil
	}
	if err := s.check.Run(ctx, func() error { return s.checkAndRegister(ctx, uses, inputs) }); err != nil {
		return fmt.Errorf("inbox: consumer %q: %w", s.name, err)
	}
	return nil
}

// checkAndRegister does the work of prepare, for one caller at a time.
func (s *startup) checkAndRegister(ctx context.Context, uses tables.Use, inputs []driver.Binding) error {
	isFirst := !s.check.Passed()
	if isFirst || !s.access.Has(uses) {
		if err := health.CheckStart(ctx, s.store, uses); err != nil {
			return fmt.Errorf("check the store: %w", err)
		}
	}
	if isFirst {
		if err := health.RejectFindings(s.store.ConfigFindings(), s.cfg.AcceptFindings); err != nil {
			return err
		}
	}
	if err := s.registration.Admit(ctx, inputs); err != nil {
		return fmt.Errorf("register: %w", err)
	}
	s.access.Passed(uses)
	if isFirst {
		s.watch.Start(ctx, s.identity)
	}
	return nil
}

// newRegistration returns the component that compares the consumer with its earlier starts. It describes what the
// stored keys consist of, so that the component can tell which differences would change the keys.
func (s *startup) newRegistration() *registration.Part {
	cfg := registration.Config{
		Consumer: s.name, Process: s.cfg.Worker, Changes: s.cfg.Changes, HasTenants: s.cfg.Tenant != nil, JobTenancy: s.job.Tenancy,
		Definitions: []string{s.key.Definition(), s.cfg.ReplacesKey}, Register: s.register, Module: process.Module(),
	}
	claimed := s.key // the function from which the stored keys come
	if s.cfg.PreviousKey != nil {
		claimed = s.cfg.PreviousKey
		cfg.Definitions[1] = claimed.Definition()
	}
	// A definition is a text that names what a key function reads. It shows whether keys contain a webhook's endpoint
	// or its event id.
	cfg.KeyHasEndpoint = strings.Contains(s.key.Definition()+claimed.Definition(), eventlist.HeaderEndpoint)
	cfg.KeyHasEventID = strings.Contains(claimed.Definition(), eventlist.HeaderEvent) || strings.Contains(claimed.Definition(), keyfunc.MessageID().Definition())
	// The key function of webhook.ChangedID declares that an endpoint's event id changes.
	if changer, ok := claimed.(eventlist.IDChanger); ok {
		cfg.IDChange.Endpoint, cfg.IDChange.Old = changer.ReadsID()
	}
	// The functions of package keyfunc report how many components their keys have.
	if escaping, ok := claimed.(interface{ Arity() int }); ok {
		cfg.KeyParts = escaping.Arity()
	}
	return registration.New(s.store, cfg)
}

// prepareFor checks the tables and registers the consumer, before a message of Process or Park. It also registers the route or the
// endpoint that the message comes from.
func (s *startup) prepareFor(ctx context.Context, m *broker.Message) error {
	if err := s.prepare(ctx, s.callUses()); err != nil {
		return err
	}
	route := registration.RouteOf(ctx, m)
	err := s.registration.AdmitRoute(ctx, route)
	// Reject an event that an older consumer has handled, because this consumer may be that one under a new name.
	if err == nil && route.IsWebhook() {
		own, _ := m.Headers.Get(eventlist.HeaderEndpoint)
		err = s.registration.AdmitEvent(ctx, string(own), func(ctx context.Context, consumer, endpoint string) (time.Time, error) {
			return s.handledAt(ctx, consumer, eventlist.AtEndpoint(m, endpoint))
		})
	}
	if err != nil {
		return fmt.Errorf("inbox: consumer %q: register: %w", s.name, err)
	}
	return nil
}

// handledAt returns when the named other consumer has handled m, or zero if it has not. It assumes that both consumers
// have the same key function, and requires the same fingerprint.
func (s *startup) handledAt(ctx context.Context, consumer string, m *broker.Message) (time.Time, error) {
	claim, err := s.keys.derive(m)
	if err != nil {
		return time.Time{}, nil //nolint:nilerr // No consumer has its key.
	}
	claim.Consumer = consumer
	record, err := s.store.Lookup(ctx, claim.Key)
	switch {
	case errors.Is(err, ErrNotFound):
		return time.Time{}, nil
	case err != nil || !bytes.Equal(record.Fingerprint, claim.Fingerprint): // Two senders may use the same ids.
		return time.Time{}, err
	}
	return record.ProcessedAt, nil
}

// register stores the definition of the key function under the consumer's name, and reads the database's identity into
// s.identity. With Config.PreviousKey it keeps the previous definition, so that the old release can start, unless the
// new definition is already stored.
func (s *startup) register(ctx context.Context) error {
	s.identity = handling.LegacyIdentity
	r := driver.Registration{
		Consumer:      s.name,
		KeyDefinition: s.key.Definition(),
		Replaces:      s.cfg.ReplacesKey,
		Retention:     s.cfg.Retention,
		Identity:      &s.identity,
	}
	if s.cfg.PreviousKey != nil {
		previous := r
		previous.KeyDefinition = s.cfg.PreviousKey.Definition()
		previous.Replaces = ""
		err := s.store.Register(ctx, previous)
		refused, ok := errors.AsType[*KeyDefinitionError](err)
		changeIsComplete := ok && refused.Stored == r.KeyDefinition
		if !changeIsComplete {
			return err
		}
	}
	return s.store.Register(ctx, r)
}
