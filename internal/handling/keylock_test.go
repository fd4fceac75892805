package handling

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var locks KeyLocks[string, int]
		first, _ := locks.Lock(t.Context(), "a")
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if guard, result := locks.Lock(short, "a"); guard != nil || result != nil {
			t.Fatalf("after the timeout: %v, %v", guard, result)
		}

		time.AfterFunc(time.Second, func() { first.Unlock(nil) })
		second, _ := locks.Lock(t.Context(), "a")
		first.Unlock(new(1)) // A late call must not release the next holder's lock.

		time.AfterFunc(time.Second, func() { second.Unlock(new(2)) })
		if guard, result := locks.Lock(t.Context(), "a"); guard != nil || result == nil || *result != 2 {
			t.Fatalf("after an unlock with a result: %v, %v", guard, result)
		}
	})
}
