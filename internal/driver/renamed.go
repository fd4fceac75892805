package driver

import "strings"

// A renamed consumer leaves a registration under its old name, with this prefix and the new name as its key
// definition. No key function has such a definition, so no release starts under the old name.
const renamedPrefix = "renamed to "

// RenamedDefinition returns the key definition that says that a consumer now has the name to.
func RenamedDefinition(to string) string { return renamedPrefix + to }

// RenamedTo returns the new name if definition comes from Renamed.
func RenamedTo(definition string) (to string, ok bool) {
	return strings.CutPrefix(definition, renamedPrefix)
}
