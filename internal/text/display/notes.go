package display

import (
	"slices"
)

// Notes holds notes for the user, each once.
type Notes []string

// Add appends a note that is not there yet.
func (s *Notes) Add(note string) {
	if !slices.Contains(*s, note) {
		*s = append(*s, note)
	}
}
