package cause

import (
	"context"
	"log/slog"

	"github.com/ackafter/ackafter/internal/handling/aftercommit"
)

// AfterRequest calls the due functions of a request or of a call of Process, even if ctx is canceled. If ctx
// belongs to a running handler, they follow that handler's transaction instead.
func AfterRequest(ctx context.Context, r *aftercommit.Runner, log *slog.Logger, due []aftercommit.Func) {
	if len(due) == 0 || From(ctx).After.Adopt(due) {
		return
	}
	r.Run(With(context.WithoutCancel(ctx), Cause{Committed: true}), log, due)
}
