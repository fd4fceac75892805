package cli

import (
	"fmt"
)

// UsageError reports an invalid command line.
type UsageError struct{ Err error }

func (e *UsageError) Error() string { return e.Err.Error() }

func (e *UsageError) Unwrap() error { return e.Err }

// Usagef returns a UsageError.
func Usagef(format string, args ...any) error { return &UsageError{fmt.Errorf(format, args...)} }

// NotFoundError reports that the requested item does not exist.
type NotFoundError struct{ text string }

func (e *NotFoundError) Error() string { return e.text }

// NotFound returns a NotFoundError.
func NotFound(text string) error { return &NotFoundError{text} }
