package kafka

import (
	"strings"
	"testing"
)

// The error of a login is logged. Before 1.3.0, xdg-go/scram quotes a password that it refuses, such as
// one that was read from a file with its line break.
func TestRefusedPasswordIsNotInTheError(t *testing.T) {
	t.Parallel()
	for _, name := range []string{SASLScram256, SASLScram512} {
		login := &SASL{Mechanism: name, Credentials: StaticCredentials("billing", "hunter2\n")}
		if _, _, err := login.mechanism().Start(t.Context()); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: error %v, want one without the password", name, err)
		}
	}
}
