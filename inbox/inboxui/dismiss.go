package inboxui

import (
	"context"
	"errors"
	"log/slog"
	"net/http"

	"github.com/ackafter/ackafter/inbox"
)

var errNoNotice = failf(http.StatusNotFound, "There is no such notice. Someone may have dismissed it.")

func (r *request) noticeToDismiss() (string, error) {
	id := r.query.Get("notice")
	if id == "" {
		return "", failf(http.StatusBadRequest, `The parameter "notice" is required.`)
	}
	return id, nil
}

func getDismiss(ctx context.Context, r *request) (response, error) {
	id, err := r.noticeToDismiss()
	if err != nil {
		return nil, err
	}
	notice, err := r.admin.GetNotice(ctx, id)
	if errors.Is(err, inbox.ErrNotFound) {
		return nil, errNoNotice
	}
	return page{template: "dismiss", title: "Dismiss the notice", data: notice}, err
}

func postDismiss(ctx context.Context, r *request) (string, error) {
	id, err := r.noticeToDismiss()
	if err != nil {
		return "", err
	}
	note, err := r.note(false)
	if err != nil {
		return "", err
	}
	err = r.withDatabase(ctx, func(ctx context.Context) error {
		return r.logged(ctx, "dismiss notice", []any{slog.String("notice", id)}, func() (int, error) {
			_, err := r.admin.As(r.user, note).DismissNotice(ctx, id)
			return 1, err
		})
	})
	if errors.Is(err, inbox.ErrNotFound) {
		return "", errNoNotice
	}
	return withNotice(link("calls"), "dismiss", 1, 0), err
}
