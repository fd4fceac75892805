package pipeline

import (
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/handling"
)

// deriveKey returns the key of a step: a hash in the form of a version 8 UUID. It must never change
// between releases.
func deriveKey(k inbox.Key, step string) string {
	return handling.UUID(8, handling.Sum("ackafter pipeline 1", k.Tenant, k.Consumer, k.MessageKey, step))
}
