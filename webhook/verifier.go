package webhook

import (
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/eventtime"
	"github.com/ackafter/ackafter/keyfunc"
)

// Verifier knows how one partner signs and numbers its requests. Those of this package
// are made by StandardWebhooks, Stripe, GitHub, Shopify and Slack; implement it for
// others. It may be called concurrently. The request's body has been read; it is the
// argument body.
//
// To respond to an endpoint challenge, accept it in Verify and return an Event with a Reply
// or a ReplyHeader. Handler accepts only POST, so route a GET challenge to a handler of
// your own.
type Verifier interface {
	// Verify returns nil when the partner has signed the request. body is what was
	// received, byte by byte (see Config.SignedDecoded for compressed ones). Any error
	// refuses the request with 401. It is logged, so it must not hold a signature, a
	// secret or a part of the body. Compare signatures with hmac.Equal.
	Verify(r *http.Request, body []byte) error

	// Event tells which event a request holds that Verify has accepted. body is
	// decompressed. An error refuses the request with 400, and is sent to the partner.
	Event(r *http.Request, body []byte) (Event, error)
}

// Event is what a Verifier knows of a request.
type Event struct {
	// ID is the partner's id of the event. It must be the same whenever the event is
	// sent again, and no other event may have it.
	ID string

	// Reply answers the request at once, with 200 and without handling it. It is for
	// what is no event: the question of a partner whether the endpoint is there. Nil for
	// events.
	Reply []byte

	// ReplyHeader holds headers for the 200 response, and replaces default headers of the
	// same name. An Event with a ReplyHeader and no ID is an endpoint challenge even if
	// Reply is nil. Default: none.
	ReplyHeader http.Header

	// Time is when the event happened, not when this delivery was sent. It must be the same
	// for all deliveries. The handler gets it as inbox.Message.EventTime, in UTC and to the
	// microsecond, unless the consumer has an inbox.Config.EventTime. Zero: unknown. A time
	// more than five minutes in the future is logged and treated as unknown.
	Time time.Time
}

// isChallenge reports whether the request gets a reply without reaching the consumer.
func (e *Event) isChallenge() bool { return e.Reply != nil || e.ID == "" && len(e.ReplyHeader) > 0 }

const (
	// tolerance is how far the time of a signature may be from now, either way.
	tolerance = 5 * time.Minute
	// maxSignatures is how many signatures of one request are looked at; a partner that
	// changes its secret sends two.
	maxSignatures = 16
)

var errSignature = errors.New("no signature of the body by one of the secrets")

// scheme is a Verifier of this package.
type scheme struct {
	partner string
	verify  func(h http.Header, body []byte) error
	event   func(h http.Header, body []byte) (Event, error)
	times   []eventtime.Func // the first that succeeds gives the event time
	span    time.Duration    // for which the partner sends an event again by itself
}

// Verify implements Verifier.
func (s *scheme) Verify(r *http.Request, body []byte) error {
	if err := s.verify(r.Header, body); err != nil {
		return fmt.Errorf("webhook: %s: %w", s.partner, err)
	}
	return nil
}

// Event implements Verifier.
func (s *scheme) Event(r *http.Request, body []byte) (Event, error) {
	e, err := s.event(r.Header, body)
	if err != nil {
		return Event{}, fmt.Errorf("webhook: %s: id of the event: %w", s.partner, err)
	}
	e.Time = s.eventTime(r.Header, body)
	return e, nil
}

// eventTime returns the zero time for an event without a readable time. Such an event is
// still handled, since most handlers do not need the time.
func (s *scheme) eventTime(h http.Header, body []byte) time.Time {
	m := &broker.Message{Headers: messageHeaders(h), Body: body}
	for _, read := range s.times {
		if at, err := read(m); err == nil && at.Unix() > 0 {
			return at
		}
	}
	return time.Time{}
}

// timeInBody reads the event time from a field of the JSON body.
func timeInBody(field string, format eventtime.Format) eventtime.Func {
	return eventtime.Must(eventtime.JSON(field, format))
}

// idInHeader reads the event's id from a header.
func idInHeader(name string) func(http.Header, []byte) (Event, error) {
	return func(h http.Header, _ []byte) (Event, error) {
		id, err := header(h, name)
		return Event{ID: id}, err
	}
}

// idInBody reads the event's id from a field of the JSON body.
func idInBody(field string) func(http.Header, []byte) (Event, error) {
	key := keyfunc.JSON(field)
	return func(_ http.Header, body []byte) (Event, error) {
		id, err := keyfunc.Derive(key, &broker.Message{Body: body})
		return Event{ID: id}, err
	}
}

// header returns the value of a header that must be there once: with two, one cannot
// tell which is meant.
func header(h http.Header, name string) (string, error) {
	switch values := h.Values(name); {
	case len(values) > 1:
		return "", fmt.Errorf("the header %s is repeated", name)
	case len(values) == 0 || values[0] == "":
		return "", fmt.Errorf("the header %s is missing", name)
	default:
		return values[0], nil
	}
}

// checkSecrets refuses what nobody can have signed with, or anybody.
func checkSecrets(partner string, secrets []string) error {
	if len(secrets) == 0 {
		return fmt.Errorf("webhook: %s: needs a secret", partner)
	}
	for i, s := range secrets {
		switch {
		case s == "":
			return fmt.Errorf("webhook: %s: secret %d is empty", partner, i+1)
		case strings.TrimSpace(s) != s:
			return fmt.Errorf("webhook: %s: secret %d begins or ends with white space", partner, i+1)
		}
	}
	return nil
}

// texts returns secrets that are used as they are written.
func texts(partner string, secrets []string) ([][]byte, error) {
	if err := checkSecrets(partner, secrets); err != nil {
		return nil, err
	}
	keys := make([][]byte, len(secrets))
	for i, s := range secrets {
		keys[i] = []byte(s)
	}
	return keys, nil
}

// signed tells whether one of the signatures is the HMAC-SHA256 of the parts by one of
// the keys.
func signed(keys, signatures [][]byte, parts ...[]byte) error {
	for _, key := range keys {
		sum := sumOf(hmac.New(sha256.New, key), parts)
		for _, s := range signatures {
			if hmac.Equal(s, sum) {
				return nil
			}
		}
	}
	return errSignature
}

func sumOf(h hash.Hash, parts [][]byte) []byte {
	for _, p := range parts {
		h.Write(p)
	}
	return h.Sum(nil)
}

// checkTime refuses a signature of long ago, which somebody may have kept, and one of
// the future. text is in seconds since 1970.
func checkTime(text string) error {
	seconds, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return errors.New("the signature's timestamp is not a number of seconds")
	}
	switch age := time.Since(time.Unix(seconds, 0)); {
	case age > tolerance:
		return fmt.Errorf("signed %v ago: more than %v (is the clock right?)", age.Round(time.Second), tolerance)
	case age < -tolerance:
		return fmt.Errorf("signed %v from now: more than %v (is the clock right?)", -age.Round(time.Second), tolerance)
	}
	return nil
}
