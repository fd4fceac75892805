package inboxotel

import (
	"fmt"
	"testing"
)

// A handler can raise any SQLSTATE that a message names.
func TestStatesAreBounded(t *testing.T) {
	t.Parallel()
	var s boundedSet[string]
	for i := range 10 * maxStates {
		if state := i % (2 * maxStates); s.admit(fmt.Sprint(state), maxStates) != (state < maxStates) {
			t.Fatalf("state %d is treated wrongly", state)
		}
	}
}
