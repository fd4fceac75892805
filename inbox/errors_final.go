package inbox

import (
	"context"
	"errors"

	"github.com/ackafter/ackafter/internal/handling"
)

// errFinal matches the errors of Process and Park that every further call for the message would return too.
var errFinal = errors.New("inbox: final")

// asFinal makes IsPermanent true for err, unless the caller is a handler. A handler may return the error as its
// own, and that must neither end the attempts of its own message nor start a pipeline's compensations.
func asFinal(ctx context.Context, err error) error {
	if handling.CauseOf(ctx).After != nil {
		return err
	}
	if own, ok := errors.AsType[*processError](err); ok { // Park recognizes it only without a wrapper.
		own.final = true
		return err
	}
	return Permanent(err)
}

// Is reports whether target is errFinal and asFinal has marked the error.
func (e *processError) Is(target error) bool { return e.final && target == errFinal }
