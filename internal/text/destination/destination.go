// Package destination has the rule for the name of an outbox's destination.
package destination

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

const maxBytes = 200

// Check returns an error that says which rule name breaks.
func Check(name string) error {
	switch {
	case name == "":
		return errors.New("must not be empty")
	case len(name) > maxBytes:
		return fmt.Errorf("has %d bytes, at most %d are allowed", len(name), maxBytes)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) || name != strings.TrimSpace(name):
		return fmt.Errorf("%q must be UTF-8 without control characters or surrounding spaces", name)
	}
	return nil
}
