package main

import (
	"fmt"
	"slices"

	"github.com/ackafter/ackafter/internal/text/display"
)

// choiceValue is a string flag that takes one of a few values.
type choiceValue struct {
	value   *string
	choices []string
}

// newChoice sets value to the first choice, which is the default.
func newChoice(value *string, choices ...string) choiceValue {
	*value = choices[0]
	return choiceValue{value, choices}
}

func (v choiceValue) Set(text string) error {
	if !slices.Contains(v.choices, text) {
		return fmt.Errorf("must be one of %s", display.QuotedList(v.choices))
	}
	*v.value = text
	return nil
}

func (v choiceValue) String() string { return *v.value }
func (v choiceValue) Type() string   { return "choice" }
