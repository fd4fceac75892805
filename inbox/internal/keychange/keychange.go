// Package keychange marks the rows that a consumer writes while its key function changes.
//
// Such a consumer writes two rows for a message: its own under the new key, and a marker under the previous key.
// Each names the other in a label at the end of its column worker. Earlier releases only display that column, so
// for them a marker is an ordinary handled key. The labels are a stored format.
package keychange

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"

	"github.com/ackafter/ackafter/inbox/internal/column"
)

// LabelStart begins every label.
const LabelStart = " [key change "

const (
	ownRow    = ", previous key "
	markerRow = ", marker for "
	labelEnd  = "]"
	idLength  = 8
)

// ID identifies a change. For a later change, the rows of this one are those of the old release.
type ID string

// To returns the ID of the change to the key function with this definition.
func To(definition string) ID {
	sum := sha256.Sum256([]byte(definition))
	return ID(hex.EncodeToString(sum[:])[:idLength])
}

// OwnLabel returns the label of a row under the new key. previousKey is empty if the message has none.
func (id ID) OwnLabel(previousKey string) string { return id.label(ownRow, column.Key(previousKey)) }

// MarkerLabel returns the label of a row under the previous key.
func (id ID) MarkerLabel(newKey string) string { return id.label(markerRow, column.Key(newKey)) }

func (id ID) label(kind, storedKey string) string {
	return LabelStart + string(id) + kind + storedKey + labelEnd
}

// Wrote reports whether the row with this worker has a label of the change.
func (id ID) Wrote(worker string) bool {
	found, _ := split(worker)
	return found == id
}

// IsMarker reports whether the row with this worker is a marker of any change.
func IsMarker(worker string) bool {
	_, rest := split(worker)
	return strings.HasPrefix(rest, markerRow)
}

// MarkerOf returns the stored key and the label of the marker that may have been written together with a row.
func MarkerOf(storedKey, worker string) (key, label string, ok bool) {
	id, rest := split(worker)
	key, ok = strings.CutPrefix(rest, ownRow)
	return strings.TrimSuffix(key, labelEnd), id.label(markerRow, storedKey), ok
}

// split reads only the first label, because the key in it is the user's text.
func split(worker string) (id ID, rest string) {
	_, label, _ := strings.Cut(worker, LabelStart)
	if len(label) < idLength {
		return "", ""
	}
	return ID(label[:idLength]), label[idLength:]
}
