package health

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// This file notices that an HTTP endpoint would derive other keys than those that are stored under its name. A
// duplicate of a stored request or event would then run again.
//
// A registered key definition cannot show that, because the tenant and a webhook's endpoint are not part of it.

// These limit the search, which has to pass the expired keys that wait for the purge.
const (
	checkTimeout  = 5 * time.Second
	glanceTimeout = 500 * time.Millisecond
)

// Tenants says which of an endpoint's keys have a tenant.
type Tenants int

// The values of Tenants.
const (
	SomeTenants Tenants = iota // not known
	NoTenants
	OnlyTenants
)

// KeyForm describes the keys of an endpoint.
type KeyForm struct {
	Consumer string
	Tenants  Tenants
	// Endpoint is the webhook endpoint of all keys, if that is known.
	Endpoint string
	// ByPath says that the endpoints of all keys are paths, and ByName that none is.
	ByPath, ByName bool
}

// KeyFormMismatch is stored keys of another form. Its text says what to set.
type KeyFormMismatch struct{ consumer, stored, remedy string }

func (m *KeyFormMismatch) Error() string {
	return fmt.Sprintf("%q has stored keys %s, so their duplicates would run again. To keep the keys, %s", m.consumer, m.stored, m.remedy)
}

// Check returns a *KeyFormMismatch, or the database's error.
func (f KeyForm) Check(ctx context.Context, store driver.KeySampler) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	samples, err := store.SampleKeys(ctx, f.Consumer)
	if err != nil {
		return err
	}
	for _, s := range samples {
		endpoint, isWebhook := strings.CutPrefix(s.Source, "webhook:")
		isOtherEndpoint := f.Endpoint != "" && endpoint != f.Endpoint
		isPath := strings.HasPrefix(endpoint, "/")
		isOtherKind := f.ByPath && !isPath || f.ByName && isPath
		if isWebhook && (isOtherEndpoint || isOtherKind) {
			return &KeyFormMismatch{f.Consumer, fmt.Sprintf("of the endpoint %q", endpoint), fmt.Sprintf("set webhook.Config.Endpoint to %q; in an App, that is WebhookConfig.HTTP.Endpoint", endpoint)}
		}
	}
	switch {
	case f.Tenants == NoTenants && slices.ContainsFunc(samples, func(s driver.KeySample) bool { return s.HasTenant }):
		return &KeyFormMismatch{f.Consumer, "with a tenant", "use the Tenant function, or in an App the caller, that has derived them"}
	case f.Tenants == OnlyTenants && slices.ContainsFunc(samples, func(s driver.KeySample) bool { return !s.HasTenant }):
		return &KeyFormMismatch{f.Consumer, "that all callers share", "set no Tenant; in an App, pass ackafter.SharedKeys as the caller"}
	}
	return nil
}

// Glance is Check for a caller that keeps a request waiting. It returns nil unless it finds a mismatch quickly.
func (f KeyForm) Glance(ctx context.Context, store driver.KeySampler) *KeyFormMismatch {
	ctx, cancel := context.WithTimeout(ctx, glanceTimeout)
	defer cancel()
	mismatch, _ := errors.AsType[*KeyFormMismatch](f.Check(ctx, store))
	return mismatch
}
