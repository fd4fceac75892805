package driver_test

import (
	"strings"
	"testing"

	"github.com/ackafter/ackafter/internal/driver"
)

// ReplacesKey would stop the other user of the name from starting, so the error must not lead with it.
func TestKeyDefinitionErrorNamesASharedNameFirst(t *testing.T) {
	t.Parallel()
	text := (&driver.KeyDefinitionError{Consumer: "billing", Stored: "json:id;v1", Now: "header:id;v1"}).Error()
	rest := text
	for _, want := range []string{`"billing"`, "another consumer", "may use this name", `"json:id;v1"`, `"header:id;v1"`, "only if", "ReplacesKey"} {
		var found bool
		if _, rest, found = strings.Cut(rest, want); !found {
			t.Fatalf("%q is missing or too early in: %s", want, text)
		}
	}
}
