// Package keyform notices that an HTTP endpoint would derive other keys than those that are stored under its name. A
// duplicate of a stored request or event would then run again.
//
// A registered key definition cannot show that, because the tenant and a webhook's endpoint are not part of it.
package keyform

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/handling/abilities"
)

// These limit the search, which has to pass the expired keys that wait for the purge.
const (
	checkTimeout  = 5 * time.Second
	glanceTimeout = 500 * time.Millisecond
)

// Sample describes a stored key that has not expired.
type Sample struct {
	HasTenant bool
	// Source is the broker.Message.Source of its message.
	Source string
}

// Sampler returns the first and the last key of a consumer, both among those without a tenant and for one tenant.
type Sampler func(ctx context.Context, consumer string) ([]Sample, error)

// Holder provides a Sampler to Form.Check. Embedding it adds nothing to a type's exported methods.
type Holder struct{ sample Sampler }

// Hold returns the Holder of sample.
func Hold(sample Sampler) Holder { return Holder{sample} }

// Forward returns a Holder with the Sampler of store, which may have none.
func Forward(store any) Holder {
	if found, ok := abilities.Find[provider](store); ok {
		return Holder{found.keySampler()}
	}
	return Holder{}
}

type provider interface{ keySampler() Sampler }

func (h Holder) keySampler() Sampler { return h.sample }

// Tenants says which of an endpoint's keys have a tenant.
type Tenants int

// The values of Tenants.
const (
	SomeTenants Tenants = iota // not known
	NoTenants
	OnlyTenants
)

// Form describes the keys of an endpoint.
type Form struct {
	Consumer string
	Tenants  Tenants
	// Endpoint is the webhook endpoint of all keys, if that is known.
	Endpoint string
	// ByPath says that the endpoints of all keys are paths, and ByName that none is.
	ByPath, ByName bool
}

// Mismatch is stored keys of another form. Its text says what to set.
type Mismatch struct{ consumer, stored, remedy string }

func (m *Mismatch) Error() string {
	return fmt.Sprintf("%q has stored keys %s, so their duplicates would run again. To keep the keys, %s", m.consumer, m.stored, m.remedy)
}

// Check returns a *Mismatch, or the database's error. It returns nil if store has no Holder.
func (f Form) Check(ctx context.Context, store any) error {
	sample := Forward(store).sample
	if sample == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	samples, err := sample(ctx, f.Consumer)
	if err != nil {
		return err
	}
	for _, s := range samples {
		endpoint, isWebhook := strings.CutPrefix(s.Source, "webhook:")
		isOtherEndpoint := f.Endpoint != "" && endpoint != f.Endpoint
		isPath := strings.HasPrefix(endpoint, "/")
		isOtherKind := f.ByPath && !isPath || f.ByName && isPath
		if isWebhook && (isOtherEndpoint || isOtherKind) {
			return &Mismatch{f.Consumer, fmt.Sprintf("of the endpoint %q", endpoint), fmt.Sprintf("set webhook.Config.Endpoint to %q; in an App, that is WebhookConfig.HTTP.Endpoint", endpoint)}
		}
	}
	switch {
	case f.Tenants == NoTenants && slices.ContainsFunc(samples, func(s Sample) bool { return s.HasTenant }):
		return &Mismatch{f.Consumer, "with a tenant", "use the Tenant function, or in an App the caller, that has derived them"}
	case f.Tenants == OnlyTenants && slices.ContainsFunc(samples, func(s Sample) bool { return !s.HasTenant }):
		return &Mismatch{f.Consumer, "that all callers share", "set no Tenant; in an App, pass ackafter.SharedKeys as the caller"}
	}
	return nil
}

// Glance is Check for a caller that keeps a request waiting. It returns nil unless it finds a mismatch quickly.
func (f Form) Glance(ctx context.Context, store any) *Mismatch {
	ctx, cancel := context.WithTimeout(ctx, glanceTimeout)
	defer cancel()
	mismatch, _ := errors.AsType[*Mismatch](f.Check(ctx, store))
	return mismatch
}
