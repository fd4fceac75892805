package pause

import (
	"math"
	"time"

	"golang.org/x/time/rate"
)

const (
	// burstTime is how much of the rate may be used at once. It makes up for late timers.
	burstTime = 50 * time.Millisecond
	// reservationTime is how long a transaction may reserve the last token. Its claim may wait for a held key.
	reservationTime = 200 * time.Millisecond
)

// rateLimit limits the starts of handlers. A transaction begins when there is a token, but takes it only if
// its claim shows that the message is new. So duplicates cost nothing, and nobody waits in a transaction.
//
// A nil *rateLimit is no limit. The callers hold Gate.mu.
type rateLimit struct {
	tokens *rate.Limiter
	// The transaction with this reservation expects the last token. Others would claim their keys in vain.
	reservation   int64
	reservedUntil time.Time
}

func newRateLimit(perSecond float64) *rateLimit {
	if perSecond <= 0 {
		return nil
	}
	return &rateLimit{tokens: rate.NewLimiter(rate.Limit(perSecond), 1+int(perSecond*burstTime.Seconds()))}
}

func (r *rateLimit) delay() time.Duration {
	if r == nil {
		return 0
	}
	switch missing := 1 - r.tokens.Tokens(); {
	case missing > 0:
		return time.Duration(math.Ceil(min(missing/float64(r.tokens.Limit()), time.Hour.Seconds()) * float64(time.Second)))
	case missing > -1:
		return time.Until(r.reservedUntil)
	}
	return 0
}

// reserve returns for how many of n messages there are tokens, and a reservation if these are the last.
func (r *rateLimit) reserve(n int) (_ int, reservation int64) {
	if r == nil {
		return n, 0
	}
	have := int(r.tokens.Tokens())
	if have > n {
		return n, 0
	}
	r.reservation++
	r.reservedUntil = time.Now().Add(reservationTime)
	return max(have, 1), r.reservation
}

// release reports whether it has ended a reservation.
func (r *rateLimit) release(reservation int64) bool {
	if reservation == 0 || reservation != r.reservation || r.reservedUntil.IsZero() {
		return false
	}
	r.reservedUntil = time.Time{}
	return true
}

func (r *rateLimit) take() bool { return r == nil || r.tokens.Allow() }
