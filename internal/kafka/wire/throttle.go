package wire

import (
	"context"
	"time"
)

// maxThrottle limits a pause. A tiny quota makes the broker ask for days, and it does not say when the
// quota has been raised.
const maxThrottle = 5 * time.Minute

func throttleTime(ms int32) time.Duration {
	return min(time.Duration(max(ms, 0))*time.Millisecond, maxThrottle)
}

// awaitThrottle waits until the broker reads from the connection again. The connection stays
// usable if ctx is canceled.
func (c *Conn) awaitThrottle(ctx context.Context) error {
	c.mu.Lock()
	wait := time.Until(c.muted)
	c.mu.Unlock()
	if wait <= 0 {
		return nil
	}
	select {
	case <-time.After(wait):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
