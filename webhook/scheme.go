package webhook

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/eventtime"
	"github.com/ackafter/ackafter/internal/primitives/nilptr"
)

// scheme is a Verifier of this package.
type scheme struct {
	checker

	partner   string
	span      time.Duration // how long the partner may resend an event
	maxBody   int64         // the largest body that the partner sends, if that is above the default
	challenge *Challenge    // a pointer, so that printing the scheme does not show its token

	// A Sender has events. The partners of this package have the other two, because their ids are stored without
	// the escapes of package keyfunc.
	events *eventReader
	event  func(h http.Header, body []byte) (Event, error)
	times  []eventtime.Func // the first that succeeds gives the event time
}

func newScheme(partner string, proof Proof, secrets []string) (*scheme, error) {
	s := &scheme{partner: partner, challenge: &Challenge{}}
	if nilptr.Is(proof) {
		return nil, s.wrap(errNoProof)
	}
	var err error
	if s.checker, err = proof.withSecrets(slices.Clone(secrets)); err != nil {
		return nil, s.wrap(err)
	}
	return s, nil
}

// unnamed is the partner of a Verifier without a name.
const unnamed = "webhook"

func (s *scheme) wrap(err error) error {
	if s.partner == unnamed {
		return fmt.Errorf("webhook: %w", err)
	}
	return fmt.Errorf("webhook: %s: %w", s.partner, err)
}

// Verify implements Verifier.
func (s *scheme) Verify(r *http.Request, body []byte) error {
	if err := s.verify(r, body); err != nil {
		return s.wrap(err)
	}
	return nil
}

// Event implements Verifier.
func (s *scheme) Event(r *http.Request, body []byte) (Event, error) {
	if s.events != nil {
		return s.declaredEvent(r, body)
	}
	e, err := s.event(r.Header, body)
	if err != nil {
		return Event{}, s.wrap(fmt.Errorf("id of the event: %w", err))
	}
	e.Time = s.eventTime(r.Header, body)
	return e, nil
}

func (s *scheme) declaredEvent(r *http.Request, body []byte) (Event, error) {
	if s.challenge.needsProof() {
		if reply := s.challenge.Func(r, body); reply != nil {
			return challengeEvent(reply), nil
		}
	}
	var secret []string
	if s.secretHeaders != nil {
		secret = s.secretHeaders(r)
	}
	e, err := s.events.read(r.Header, body, secret)
	if err != nil {
		return Event{}, s.wrap(err)
	}
	return e, nil
}

// eventTime returns the zero time for an event without a readable time. Such an event is
// still handled, since most handlers do not need the time.
func (s *scheme) eventTime(h http.Header, body []byte) time.Time {
	m := &broker.Message{Headers: messageHeaders(h, nil), Body: body}
	for _, read := range s.times {
		if at, err := read(m); err == nil {
			return at
		}
	}
	return time.Time{}
}
