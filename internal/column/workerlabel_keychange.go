package column

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
)

// While its key function changes, a consumer writes two rows for a message: its own under the new key, and an alias row under
// the previous key. Each names the other in a label.

// KeyChangeStart begins every label of a key change.
const KeyChangeStart = " [key change "

const (
	ownRow   = ", previous key "
	aliasRow = ", marker for "
	labelEnd = "]"
	idLength = 8
)

// KeyChange identifies a change. For a later change, the rows of this one are those of the old release.
type KeyChange string

// ChangeTo returns the ID of the change to the key function with this definition.
func ChangeTo(definition string) KeyChange {
	sum := sha256.Sum256([]byte(definition))
	return KeyChange(hex.EncodeToString(sum[:])[:idLength])
}

// OwnLabel returns the label of a row under the new key. previousKey is empty if the message has none.
func (id KeyChange) OwnLabel(previousKey string) string {
	return id.label(ownRow, Key(previousKey))
}

// AliasLabel returns the label of a row under the previous key.
func (id KeyChange) AliasLabel(newKey string) string { return id.label(aliasRow, Key(newKey)) }

func (id KeyChange) label(kind, storedKey string) string {
	return KeyChangeStart + string(id) + kind + storedKey + labelEnd
}

// Wrote reports whether the row with this worker has a label of the change.
func (id KeyChange) Wrote(worker string) bool {
	found, _ := split(worker)
	return found == id
}

// IsAlias reports whether the row with this worker is an alias row of any change.
func IsAlias(worker string) bool {
	_, rest := split(worker)
	return strings.HasPrefix(rest, aliasRow)
}

// AliasOf returns the stored key and the label of the alias row that may have been written together with a row.
func AliasOf(storedKey, worker string) (key, label string, ok bool) {
	id, rest := split(worker)
	key, ok = strings.CutPrefix(rest, ownRow)
	return strings.TrimSuffix(key, labelEnd), id.label(aliasRow, storedKey), ok
}

// split reads only the first label, because the key in it is the user's text.
func split(worker string) (id KeyChange, rest string) {
	_, label, _ := strings.Cut(worker, KeyChangeStart)
	if len(label) < idLength {
		return "", ""
	}
	return KeyChange(label[:idLength]), label[idLength:]
}
