package inboxui

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/ackafter/ackafter/internal/operations"
)

// This file brings a user back to a form that has an error. The type request is declared in request.go, and frame in page.go.

// refused returns the error for an action that package operations has refused, with the reason as its text.
func refused(status int, err error) error {
	text := operations.Refusal(err).Error()
	return failf(status, "%s. Nothing was changed.", strings.ToUpper(text[:1])+text[1:])
}

// showFormAgain responds to an action that has failed with err. If the user can resolve that, it shows the view's form with
// the posted input and the error. Otherwise, or if the form no longer applies, it returns err.
func (r *request) showFormAgain(ctx context.Context, w http.ResponseWriter, v view, err error) error {
	failure, expected := errors.AsType[*statusError](err)
	if !expected || failure.status != http.StatusBadRequest && failure.status != http.StatusConflict {
		return err
	}
	result, readErr := r.read(ctx, v)
	form, isPage := result.(page)
	if readErr != nil || !isPage {
		return err
	}
	form.status = failure.status
	form.problem = failure
	return form.write(w, r)
}

// Input returns the posted value of a field, or initial if the page does not answer a form.
func (f *frame) Input(name, initial string) string {
	if f.r.form.Has(name) {
		return f.r.form.Get(name)
	}
	return initial
}

// noteField is the argument of the template "note".
type noteField struct {
	Required bool
	Value    string
}

// Note returns the field in which a user says why.
func (f *frame) Note(required bool) noteField { return noteField{required, f.Input("note", "")} }

// redirect is a response that sends the browser to a URL from link.
type redirect string

// write implements response.
func (to redirect) write(w http.ResponseWriter, _ *request) error {
	w.Header().Set("Location", string(to)) // http.Redirect would resolve it against a path that may lack its prefix.
	w.WriteHeader(http.StatusSeeOther)
	return nil
}

// backToList returns to the view with the checkboxes, if its form was sent without a selection. The form's parameter "list"
// has that page's URL.
func (r *request) backToList(view string) (to redirect, isEmpty bool) {
	query, _ := url.ParseQuery(strings.TrimPrefix(r.query.Get("list"), "?")) // A damaged one only loses filters.
	query.Set("view", view)
	return redirect(withNotice("?"+query.Encode(), "none-selected", 0, 0)), r.query.Has("list") && !r.query.Has("id")
}
