package main

import (
	"errors"
	"testing"

	"github.com/ackafter/ackafter/internal/cli"
)

// Scripts compare these numbers. The other tests know them only by name.
func TestExitCodeNumbers(t *testing.T) {
	t.Parallel()
	for want, err := range []error{nil, errors.New("failed"), cli.Usagef("wrong command line"), &cli.NotFoundError{}} {
		if got := exitCode(err); got != want {
			t.Errorf("%T: exit code %d, want %d", err, got, want)
		}
	}
}
