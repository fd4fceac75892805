package inboxui

import (
	"context"
	"errors"
	"log/slog"
	"net/http"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/operations"
)

// This file has the page that retires a consumer. That hides a name which is no longer used from the overview, and
// keeps its keys.

func (r *request) consumerToRetire() (string, error) {
	name := r.query.Get("consumer")
	if name == "" {
		return "", failf(http.StatusBadRequest, `The parameter "consumer" is required.`)
	}
	return name, nil
}

// getRetire shows the form that asks for confirmation.
func getRetire(_ context.Context, r *request) (response, error) {
	name, err := r.consumerToRetire()
	return page{template: "retire", title: "Retire " + name}, err
}

// postRetire retires the consumer, and returns the URL of the overview, with a banner that reports the result.
func postRetire(ctx context.Context, r *request) (string, error) {
	name, err := r.consumerToRetire()
	if err != nil {
		return "", err
	}
	note, err := r.optionalNote()
	if err != nil {
		return "", err
	}
	n := 0
	err = r.withDatabase(ctx, func(ctx context.Context) error {
		return r.logged(ctx, "retire", []any{slog.String("consumer", name)}, func() (int, error) {
			changed, err := r.admin.As(r.user, note).RetireConsumer(ctx, name)
			if changed {
				n = 1
			}
			return n, err
		})
	})
	switch {
	case errors.Is(err, inbox.ErrNotFound):
		return "", refused(http.StatusNotFound, err)
	case errors.Is(err, inbox.ErrInFlight):
		return "", failf(http.StatusConflict, "The consumer is in use: %v. Nothing was changed.", operations.Refusal(err))
	}
	return withNotice(link(""), "retire", n, 0), err
}
