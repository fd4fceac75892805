package sqlstore

import (
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/internal/driver"
)

// What to change in a handler that works in a plain transaction, but not in the inbox's. docs/contract.md lists the cases.
const (
	RemedyEnd       = "return nil to commit or an error to roll back, and use a savepoint to undo a part"
	RemedyIsolation = "choose the level with the store's Config.Isolation"
)

// Swallowed returns the error for a run that reported success after a statement had failed.
func Swallowed(failed error) error {
	if errors.Is(failed, driver.ErrRefused) { // It names its own remedy.
		return fmt.Errorf("%w: %w", driver.ErrSwallowed, failed)
	}
	return fmt.Errorf("%w: %w: return this error, or roll back to a savepoint before you continue", driver.ErrSwallowed, failed)
}
