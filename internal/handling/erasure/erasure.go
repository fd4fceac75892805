// Package erasure has the rule for which messages an operator's erasure of a key applies to.
package erasure

import "time"

// Covers reports whether an erasure applies to the message that was handled at handledAt. A message that was handled
// later is another event. erasedAt is zero if the key was never erased.
func Covers(erasedAt, handledAt time.Time) bool {
	return !erasedAt.IsZero() && !erasedAt.Before(handledAt)
}
