package main

import (
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/replay"
)

// A repair waits for a parked duplicate of its message. Once that has run, the operator has nothing to look up.
func TestOnlyIncompleteRepairAdvisesOnParkedMessages(t *testing.T) {
	t.Parallel()
	for _, isComplete := range []bool{false, true} {
		var view deliveredView
		status := operations.ReplayStatus{Stored: 1, AlreadyParked: 1}
		view.set(&replay.DeliverResult{Status: status, Keys: &replay.KeyProgress{Total: 1}, Complete: isComplete}, time.Time{})
		var text strings.Builder
		view.text(&text)
		for _, advice := range []string{"dead list", "forget --undo KEY"} {
			if strings.Contains(text.String(), advice) == isComplete {
				t.Errorf("the advice %q is wrong for complete=%t:\n%s", advice, isComplete, &text)
			}
		}
	}
}
