package driver

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// MaxNameBytes is the maximum length of a name.
const MaxNameBytes = 200

// CheckConsumer returns an error that says which rule a consumer's name breaks.
func CheckConsumer(name string) error {
	switch strings.TrimSpace(name) {
	case "":
		return errors.New("inbox: consumer: must not be empty")
	case name:
		return check("consumer", name)
	}
	return fmt.Errorf("inbox: consumer: %q: must not begin or end with white space", name)
}

// CheckTenant is CheckConsumer for a tenant, which may be empty or have spaces around it.
func CheckTenant(tenant string) error { return check("tenant", tenant) }

func check(field, name string) error {
	switch {
	case len(name) > MaxNameBytes:
		return fmt.Errorf("inbox: %s: has %d bytes, at most %d are allowed", field, len(name), MaxNameBytes)
	case !utf8.ValidString(name):
		return fmt.Errorf("inbox: %s: is not valid UTF-8", field)
	case strings.ContainsRune(name, 0):
		return fmt.Errorf("inbox: %s: must not contain a NUL", field)
	}
	return nil
}
