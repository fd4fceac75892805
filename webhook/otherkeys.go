package webhook

import (
	"context"
	"log/slog"
	"strings"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/health"
)

// warnOfOtherKeys logs a warning if the stored keys show that Config.Endpoint has changed from a path to a name, or back.
// One consumer may serve several endpoints, so two names or two paths prove nothing. m is the first event, and name its endpoint.
func (e *endpoint) warnOfOtherKeys(ctx context.Context, name string, m *broker.Message) {
	key, hasKey := e.keyOf(m)
	if hasEndpoint := hasKey && strings.HasPrefix(key.MessageKey, name+"|"); !hasEndpoint {
		return
	}
	byPath := strings.HasPrefix(name, "/")
	form := health.KeyForm{Consumer: key.Consumer, ByPath: byPath, ByName: !byPath}
	if mismatch := form.Glance(ctx, e.storedKeys); mismatch != nil {
		e.cfg.Logger.WarnContext(ctx, "webhook: the form of the keys has changed", slog.Any("error", mismatch))
	}
}
