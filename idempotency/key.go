package idempotency

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"strconv"
)

// KeyOf derives a key from business data. The same parts always give the same key, in any process, and
// other parts give another key. Include the operation as well as its object: KeyOf("charge", orderID,
// attemptID). The key is a hash, so it does not reveal the parts, but anyone can check a guess against
// it.
func KeyOf(parts ...string) string {
	hash := sha256.New()
	for _, part := range parts {
		// The length prefix keeps different lists of parts distinct.
		_, _ = hash.Write([]byte(strconv.Itoa(len(part)) + ":" + part))
	}
	return hex.EncodeToString(hash.Sum(nil)[:16])
}

// NewKey returns a random key, for one logical call.
func NewKey() string { return rand.Text() }

type contextKey struct{}

// WithKey makes a Transport send key with the requests of ctx. Use it when the key must outlive the
// process. A key belongs to one logical call, so do not reuse ctx for another. A key in the request's
// header takes precedence.
func WithKey(ctx context.Context, key string) context.Context {
	return context.WithValue(ctx, contextKey{}, key)
}
