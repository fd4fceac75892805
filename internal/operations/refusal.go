package operations

import (
	"errors"

	"github.com/ackafter/ackafter/inbox"
)

// refusals are the errors of actions that were refused for a reason that the operator can understand and resolve.
var refusals = []error{ErrAlreadyPaused, ErrNotCorrectable, ErrTimerDue, inbox.ErrInFlight, inbox.ErrNotFound}

// Refusal returns the error within err that says why an action was refused, without the prefixes that the packages have
// added for a programmer. It returns any other error unchanged.
func Refusal(err error) error {
	for _, kind := range refusals {
		//nolint:errorlint // The bare sentinel is the one error that has no reason.
		for inner := errors.Unwrap(err); inner != kind && errors.Is(inner, kind); inner = errors.Unwrap(err) {
			err = inner
		}
	}
	return err
}
