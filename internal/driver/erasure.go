package driver

import "time"

// ErasureCovers reports whether an erasure applies to the message that was handled at handledAt. A message that was handled
// later is another event. erasedAt is zero if the key was never erased.
func ErasureCovers(erasedAt, handledAt time.Time) bool {
	return !erasedAt.IsZero() && !erasedAt.Before(handledAt)
}
