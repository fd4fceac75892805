package inboxui

import (
	"context"

	"github.com/ackafter/ackafter/internal/operations"
)

// actions is the data of the template "past actions", which shows the audit log of what operators have done.
type actions struct {
	Rows []operations.PastAction
	Next string // the id below which the next page begins, if there is one
}

// getActions shows one page of the audit log, newest first. An action on several keys or messages has one row, and the
// parameter "of" lists its parts. "below" continues below an id.
func getActions(ctx context.Context, r *request) (_ response, err error) {
	q := r.query
	f := operations.ActionFilter{
		Tenant: q.Get("tenant"), Consumer: q.Get("consumer"), MessageKey: q.Get("key"), Destination: q.Get("destination"), Limit: pageSize + 1,
		Fold: true,
	}
	if f.Since, f.Before, err = r.period(r.now); err == nil && q.Has("below") {
		f.BelowID, err = positive(q, "below")
	}
	if err == nil && q.Has("of") {
		f.PartsOf, err = positive(q, "of")
	}
	if err != nil {
		return nil, err
	}
	var v actions
	v.Rows, err = r.admin.Actions(ctx, f)
	if len(v.Rows) > pageSize {
		v.Next = decimal(v.Rows[pageSize-1].ID)
		v.Rows = v.Rows[:pageSize]
	}
	return page{template: "past actions", title: "Actions", data: v, near: r.nearKeys(ctx, len(v.Rows))}, err
}

// actionTitles maps a stored action to the first words of its event in a key's timeline.
var actionTitles = map[string]string{
	"retry": "Retried", "discard": "Discarded", "correct": "Corrected and retried", "resolve": "Resolved", "forget": "Erased", "undo": "Undone",
	"outbox retry": "Outbox message retried", "outbox discard": "Outbox message discarded",
	"timer cancel": "Timer canceled", "timer run": "Timer run early",
}

// actionEvent describes an operator's action as an entry in a key's timeline.
func (r *request) actionEvent(x *operations.PastAction) event {
	title, known := actionTitles[x.Action]
	if !known {
		title = x.Action
	} else if x.Detail == operations.NotRetried {
		title = "Corrected"
	}
	return event{
		At: x.At, Title: title + " by " + x.User, Error: x.Error, Contents: []*content{r.content("Original body", x.Original)},
		Facts: []fact{{"Note", x.Note}, {"Destination", x.Destination}, {"Detail", x.Detail}, {"Earlier failure", string(x.Reason)}, {"Failed attempts", unlessZero(x.Attempts)}},
	}
}
