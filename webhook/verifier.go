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

// Verifier checks one partner's signatures and identifies its events. Use StandardWebhooks, Stripe,
// GitHub, Shopify or Slack, or implement it for another partner. It may be called concurrently.
// Handler has already read the request's body, and passes it as body.
//
// To respond to an endpoint challenge, accept it in Verify and return an Event with a Reply or a
// ReplyHeader, and no ID. Handler accepts only POST, so route a GET challenge to a handler of your own.
type Verifier interface {
	// Verify returns nil when the partner has signed the request. body is what was
	// received, byte by byte (see Config.SignedDecoded for compressed ones). Any error
	// refuses the request with 401. It is logged, so it must not hold a signature, a
	// secret or a part of the body. Compare signatures with hmac.Equal.
	Verify(r *http.Request, body []byte) error

	// Event identifies the event of a request that Verify has accepted. body is decompressed. An error
	// refuses the request with 400, and its text is sent to the partner.
	Event(r *http.Request, body []byte) (Event, error)
}

// Event is what a Verifier knows of a request.
type Event struct {
	// ID is the partner's id of the event. It must be the same whenever the event is
	// sent again, and no other event may have it. An Event with no ID, but with a Reply or a
	// ReplyHeader, is an endpoint challenge: it is answered at once and does not reach the consumer.
	// So a Verifier that sets Reply must return an error for an event that lacks its id.
	ID string

	// Reply is the body of the 200 response, by default as text/plain. An event gets it after it was
	// handled or stored, and so does each duplicate. Default: no body.
	Reply []byte

	// ReplyHeader holds headers for the 200 response, and replaces default headers of the
	// same name. Default: none.
	ReplyHeader http.Header

	// Time is when the event happened, not when this delivery was sent. It must be the same
	// for all deliveries. The handler gets it as inbox.Message.EventTime, in UTC and to the
	// microsecond, unless the consumer has an inbox.Config.EventTime. Zero, or a placeholder
	// such as the Unix epoch: unknown. A time more than five minutes in the future is logged and
	// treated as unknown.
	Time time.Time
}

// isChallenge reports whether the request gets a reply without reaching the consumer.
func (e *Event) isChallenge() bool { return e.ID == "" && (e.Reply != nil || len(e.ReplyHeader) > 0) }

const (
	// tolerance is how far the time of a signature may be from now, either way.
	tolerance = 5 * time.Minute
	// maxSignatures limits the signatures that are checked in one request. A partner sends two while
	// it rotates its secret.
	maxSignatures = 16
)

var errSignature = errors.New("no signature matches the body and a configured secret")

// scheme is a Verifier of this package.
type scheme struct {
	partner string
	verify  func(h http.Header, body []byte) error
	event   func(h http.Header, body []byte) (Event, error)
	times   []eventtime.Func // the first that succeeds gives the event time
	maxBody int64            // the largest body that the partner sends, if that is above the default
	span    time.Duration    // how long the partner may resend an event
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
		if at, err := read(m); err == nil {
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

// header returns the value of a header that must occur exactly once, because two would be ambiguous.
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

// checkSecrets refuses secrets that would match no signature, or that anyone could sign with.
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

// texts returns secrets that are used without decoding.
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

// signed returns nil if one of the signatures is the HMAC-SHA256 of the parts under one of the keys.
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

// checkTime refuses a timestamp that is too old, which could be a replay attack, or in the future.
// text is in seconds since 1970.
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
