package driver

import "context"

// KeySampler shows which form a consumer's stored keys have.
type KeySampler interface {
	// SampleKeys returns the first and the last key of a consumer, both among those without a tenant and for one tenant.
	SampleKeys(ctx context.Context, consumer string) ([]KeySample, error)
}

// KeySample describes a stored key that has not expired.
type KeySample struct {
	HasTenant bool
	// Source is the broker.Message.Source of its message.
	Source string
}
