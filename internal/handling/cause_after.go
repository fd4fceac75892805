package handling

import (
	"context"
	"log/slog"
)

// AfterRequest calls the due functions of a request or of a call of Process, even if ctx is canceled. If ctx
// belongs to a running handler, they follow that handler's transaction instead.
func AfterRequest(ctx context.Context, r *AfterCommitRunner, log *slog.Logger, due []AfterCommitFunc) {
	if len(due) == 0 || CauseOf(ctx).After.Adopt(due) {
		return
	}
	r.Run(WithCause(context.WithoutCancel(ctx), Cause{Committed: true}), log, due)
}
