package webhook

import (
	"cmp"
	"errors"
	"net/http"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/health"
)

// The causes of inbox.EndpointHealth.Responses, besides the outcomes.
const (
	causeChallenge = "challenge"
	causeNoEvents  = "no_events"
)

var causeOfStatus = map[int]string{
	http.StatusBadRequest:            "invalid_event",
	http.StatusUnauthorized:          "bad_signature",
	http.StatusConflict:              string(inbox.Conflict),
	http.StatusRequestEntityTooLarge: "body_too_large",
	http.StatusUnsupportedMediaType:  "unsupported_encoding",
	http.StatusInternalServerError:   "body_consumed",
	http.StatusServiceUnavailable:    "try_again",
}

// accepted describes a 2xx response. A request of many events counts under the outcome of its first.
func accepted(event Event, outcomes []inbox.Outcome) health.Response {
	switch {
	case event.isChallenge():
		return health.Response{Cause: causeChallenge, Verdict: health.ResponseChallenge}
	case len(outcomes) == 0:
		return health.Response{Cause: causeNoEvents, Verdict: health.ResponseChallenge}
	}
	return health.Response{Cause: string(outcomes[0]), Verdict: health.ResponseAccepted}
}

func (r *refusal) cause() (string, health.ResponseVerdict) {
	switch {
	case r.status == http.StatusMethodNotAllowed:
		return "wrong_method", health.ResponseNeutral
	case errors.Is(r.err, inbox.ErrInFlight):
		return string(inbox.InFlight), health.ResponseNeutral
	case errors.Is(r.err, inbox.ErrPaused): // The consumer reports its pauses.
		return "paused", health.ResponseNeutral
	}
	return causeOfStatus[r.status], health.ResponseRefused
}

// count counts a response. It does not name the endpoint by the request's path, which a stranger may choose.
func (e *endpoint) count(r *http.Request, response health.Response) {
	response.Endpoint = cmp.Or(e.cfg.Endpoint, r.Pattern, e.sender.partner)
	e.responses.Count(response)
}
