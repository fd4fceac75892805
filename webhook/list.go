package webhook

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/eventlist"
)

// runListFor is how long a request with many events starts handlers. It stores the other events, so that the response
// comes before the shortest usual timeout of a sender, 5 s.
const runListFor = 2 * time.Second

// handleList passes the events of a request to the consumer, and returns their distinct outcomes. An error means that
// the partner must resend the request. The other events are then handled or stored all the same.
func (e *endpoint) handleList(ctx context.Context, messages *messageMaker, request *Event) ([]inbox.Outcome, error) {
	if request.mismatch != "" {
		messages.warn(ctx, "webhook: Sender.Events may be wrong, so that an envelope runs as one event", request, slog.String("cause", request.mismatch))
	}
	list := request.list
	events := make([]eventlist.Event, len(list))
	for i := range list {
		events[i].NewMessage = func() *broker.Message { return messages.of(ctx, &list[i], nil) }
		events[i].Invalid = cmp.Or(list[i].ambiguous, list[i].invalid)
	}
	var runUntil time.Time
	if !e.cfg.StoreFirst {
		runUntil = time.Now().Add(runListFor)
	}
	e.receiveList(ctx, events, runUntil)

	var outcomes []inbox.Outcome
	var conflict error
	for _, event := range events {
		switch {
		case errors.Is(event.Err, inbox.ErrConflict):
			conflict = cmp.Or(conflict, refuse(http.StatusConflict, event.Err))
		case event.Err != nil: // It takes precedence, because a resend can cure it.
			return nil, e.later(event.Err)
		case !slices.Contains(outcomes, event.Outcome):
			outcomes = append(outcomes, event.Outcome)
		}
	}
	return outcomes, conflict
}

// joinOutcomes returns the value of HeaderOutcome.
func joinOutcomes(outcomes []inbox.Outcome) string {
	texts := make([]string, len(outcomes))
	for i, outcome := range outcomes {
		texts[i] = string(outcome)
	}
	return strings.Join(texts, ", ")
}
