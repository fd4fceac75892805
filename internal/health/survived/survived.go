// Package survived marks the errors that a source's Health still lists although the source works again.
// The consumer ignores them when it decides whether it is disconnected, and whether its lag is known.
//
// The mark is a method Survived, so package broker sets it without importing this one. A wrapper that
// formats the error with %v removes it.
package survived

import (
	"errors"
	"slices"
)

type pastError struct{ error }

func (e pastError) Unwrap() error { return e.error }
func (pastError) Survived()       {}

func (pastError) Is(target error) bool { return target == ErrLoss }

// ErrLoss matches the errors of MarkLoss.
var ErrLoss = errors.New("the broker has deleted messages")

// MarkLoss wraps the error of an incident in which messages may have been lost. It keeps the text.
func MarkLoss(err error) error { return pastError{err} }

// Ongoing reports whether err, or any error that it joins, is not marked.
func Ongoing(err error) bool {
	switch e := err.(type) { //nolint:errorlint // It walks the tree itself.
	case nil, interface{ Survived() }:
		return false
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), Ongoing)
	case interface{ Unwrap() error }:
		return e.Unwrap() == nil || Ongoing(e.Unwrap())
	}
	return true
}
