package inboxui

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
)

// This file has the page on which an operator edits the body of a failed message. The type request, in request.go,
// holds the URL's parameters, the form and the user.

// maxCorrected is the size of the largest body that the form can edit. The URL-encoded body must fit into maxForm.
const maxCorrected = 128 << 10

// correction is the data of the template "correct": the form in which an operator edits the body of a failed message.
type correction struct {
	*driver.ParkedRecord
	Body  string
	IsOld bool // a dead letter that is older than its consumer's retention; see isOlderThanWindow
	// Target is the URL that the form posts to. It includes the message's version (see versionOf), so that an outdated
	// form is rejected.
	Target string
}

// correctable reports whether the form may edit a message. Besides other conditions, the body must be text that a
// browser returns unchanged. Browsers rewrite line ends, so it must have no carriage return.
func (r *request) correctable(p *driver.ParkedRecord) bool {
	body := p.Message.Body
	hasFailed := p.State == driver.ParkedDead || p.State == driver.ParkedRetry
	return r.cfg.AllowCorrections && hasFailed && p.Reason != inbox.ReasonConflict && len(body) <= maxCorrected &&
		utf8.Valid(body) && !bytes.ContainsAny(body, "\x00\r")
}

// versionOf returns a value that changes when an open correction form becomes outdated. For a dead letter it changes
// when the message fails again. For any other message it changes with the body.
func versionOf(p *driver.ParkedRecord) string {
	if p.State == driver.ParkedDead {
		return decimal(p.Died.UnixMicro())
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(p.Message.Body))
}

// messageToCorrect reads the message that the URL names.
func (r *request) messageToCorrect(ctx context.Context) (*driver.ParkedRecord, error) {
	if !r.cfg.AllowCorrections {
		return nil, failf(http.StatusForbidden, "Corrections are off. They need Config.AllowCorrections, or ackafter ui --allow-corrections.")
	}
	p, err := r.parkedMessage(ctx)
	if err == nil && !r.correctable(p) {
		err = failf(http.StatusConflict, "This message is no dead letter and waits for no retry, is a conflict, or has a body that the form cannot edit: "+
			"binary, with carriage returns, or larger than 128 KiB. For such a body, use ackafter dead correct.")
	}
	return p, err
}

// getCorrect shows the form for editing a body. The parameter "died" of its target carries the message's version.
func getCorrect(ctx context.Context, r *request) (response, error) {
	p, err := r.messageToCorrect(ctx)
	if err != nil {
		return nil, err
	}
	v := correction{ParkedRecord: p, Body: string(p.Message.Body), Target: r.here("died", versionOf(p))}
	if v.IsOld, err = r.isOlderThanWindow(ctx, p); err != nil {
		return nil, err
	}
	return page{template: "correct", title: "Correct message " + decimal(p.ID), data: v}, nil
}

// postCorrect stores the edited body and retries the message, unless the message has changed since the form was opened.
func postCorrect(ctx context.Context, r *request) (next string, err error) {
	note, err := r.requiredNote()
	if err != nil {
		return "", err
	}
	body := []byte(strings.ReplaceAll(r.form.Get("body"), "\r\n", "\n"))
	err = r.withDatabase(ctx, func(ctx context.Context) error {
		p, err := r.messageToCorrect(ctx)
		switch {
		case err != nil:
			return err
		case versionOf(p) != r.query.Get("died"):
			return failf(http.StatusConflict, "The message was corrected or retried after you opened the form, so nothing was changed. Check its timeline before you save again.")
		case len(body) == 0 || bytes.Equal(body, p.Message.Body):
			return failf(http.StatusBadRequest, "The body is empty or unchanged, so nothing was changed.")
		}
		return r.logged(ctx, "correct", append(keyAttrs(p.Key), slog.Int64("parked_id", p.ID)), func() (int, error) {
			key, err := r.admin.As(r.user, note).CorrectAndLocate(ctx, p, body)
			next = withNotice(keyLink(key), "correct", 1, 0)
			// A later message of the same lane has already run, so a retry needs its own confirmation.
			if operations.IsOvertaken(p) {
				next = withNotice(messageLink("message", p.ID), "correct-overtaken", 1, 0)
			}
			return 1, err
		})
	})
	if errors.Is(err, operations.ErrNotCorrectable) {
		return "", refused(http.StatusConflict, err)
	}
	return next, err
}
