package inbox

import (
	"context"

	"github.com/ackafter/ackafter/internal/handling/abilities"
)

// noteTxUse reports a finished run to the watch for handlers that ignore their transaction. A run that
// failed or skipped may have had no reason to use it.
func (tx *transaction[Tx]) noteTxUse(ctx context.Context, m *Message, run handlerRun) {
	switch watch := &tx.consumer.unusedTx; {
	case watch.Ended():
	case !abilities.TxUnused(tx.db.Optional()):
		watch.End()
	case run.err == nil:
		watch.Unused(ctx, tx.consumer.cfg.Logger, tx.consumer.name, m.Attempt > 1)
	}
}
