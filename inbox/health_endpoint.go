package inbox

import (
	"fmt"
	"slices"
	"time"
)

const (
	rejectingReason   = "an HTTP endpoint refuses every request"
	challengingReason = "a webhook endpoint answers only challenges or empty requests"
)

// EndpointHealth describes the responses of a webhook endpoint or of an idempotency.Middleware in this process.
// Rejections never make a process unready, because strangers can cause them.
type EndpointHealth struct {
	// Name is webhook.Config.Endpoint, or else the pattern of the route that leads to it, or else the name of the
	// partner or the middleware.
	Name string
	// Responses counts the responses by cause: an Outcome, or why the request was rejected. inboxotel/README.md
	// lists the causes.
	Responses map[string]int64
	// Refused counts the requests that the endpoint has rejected since it last accepted one. It is zero while they
	// are few, and when none is recent. RefusedSince is the time of the first, and RefusedCause the commonest cause.
	Refused      int
	RefusedSince time.Time
	RefusedCause string
	// Challenges counts the requests that a webhook endpoint has answered as challenges, or in which it has found an
	// empty list, since its last event. ChallengesSince is the time of the first. Both are zero while such requests are few,
	// and when none is recent. A verifier that mistakes events for such requests loses them.
	Challenges      int
	ChallengesSince time.Time
}

func (h Health) rejectsRequests() bool {
	return slices.ContainsFunc(h.HTTP, func(e EndpointHealth) bool { return e.Refused > 0 })
}

func (h Health) answersOnlyChallenges() bool {
	return slices.ContainsFunc(h.HTTP, func(e EndpointHealth) bool { return e.Challenges > 0 })
}

// endpointWarnings leaves out the names of the endpoints, because a path may hold a secret.
func (h Health) endpointWarnings() (all []string) {
	for _, e := range h.HTTP {
		if e.Refused > 0 {
			all = append(all, fmt.Sprintf("%s: %d since %s, most with the cause %s",
				rejectingReason, e.Refused, e.RefusedSince.UTC().Format(time.RFC3339), e.RefusedCause))
		}
		if e.Challenges > 0 {
			all = append(all, fmt.Sprintf("%s: %d requests since %s got 200 and were not stored; if they were events, correct the verifier",
				challengingReason, e.Challenges, e.ChallengesSince.UTC().Format(time.RFC3339)))
		}
	}
	return all
}
