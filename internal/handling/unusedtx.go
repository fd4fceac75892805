package handling

import (
	"context"
	"log/slog"
	"sync/atomic"
)

// This file warns of a handler that never uses its transaction. Such a handler usually writes through
// a pool, so a retry repeats its writes and nothing fails.

// enough is how many successes without a statement are unlikely to be messages that needed no work.
const enough = 20

// UnusedTxWatch follows one handler until it uses its transaction or the warning is logged. The zero value is ready,
// and safe for concurrent use.
type UnusedTxWatch struct {
	ended  atomic.Bool
	unused atomic.Int64
}

// Ended reports whether further runs make no difference.
func (w *UnusedTxWatch) Ended() bool { return w.ended.Load() }

// End rules the warning out.
func (w *UnusedTxWatch) End() { w.ended.Store(true) }

// Unused counts a run that succeeded without its transaction. If it was a retry, the harm may be done, so
// the warning comes at once.
func (w *UnusedTxWatch) Unused(ctx context.Context, log *slog.Logger, consumer string, retry bool) {
	suspicious := w.unused.Add(1) >= enough || retry
	if suspicious && !w.ended.Swap(true) {
		log.LogAttrs(ctx, slog.LevelWarn, "inbox: the handler has never used its transaction: a retry repeats what it writes through a pool; pass tx to its repositories, see docs/use-it-with.md",
			slog.String("consumer", consumer))
	}
}
