package inboxui

import (
	"context"
	"log/slog"

	"github.com/ackafter/ackafter/inbox"
)

// This file logs the actions of users. The type request, in request.go, holds the URL's parameters, the form and the user.

// logAction logs an action before the action changes anything, so that a crash cannot hide it. Afterwards, call
// finished with the number of changed messages or calls.
func (r *request) logAction(ctx context.Context, action string, attrs ...any) (finished func(changed int, err error)) {
	logger := r.cfg.Logger.With(slog.String("user", r.user), slog.String("action", action)).With(attrs...)
	logger.InfoContext(ctx, "inboxui: action started")
	return func(changed int, err error) {
		if err != nil {
			logger.ErrorContext(ctx, "inboxui: action failed", slog.Int("changed", changed), slog.Any("error", err))
			return
		}
		logger.InfoContext(ctx, "inboxui: action finished", slog.Int("changed", changed))
	}
}

// logged runs do, and logs its start and its result as an action. do returns the number of changes that it has made.
func (r *request) logged(ctx context.Context, action string, attrs []any, do func() (int, error)) error {
	finished := r.logAction(ctx, action, attrs...)
	n, err := do()
	if err != nil {
		n = 0
	}
	finished(n, err)
	return err
}

func keyAttrs(k inbox.Key) []any {
	return []any{slog.String("consumer", k.Consumer), slog.String("tenant", k.Tenant), slog.String("message_key", k.MessageKey)}
}
