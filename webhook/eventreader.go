package webhook

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/eventtime"
	"github.com/ackafter/ackafter/fingerprint"
	"github.com/ackafter/ackafter/internal/primitives/nilptr"
	"github.com/ackafter/ackafter/internal/text/timestamp"
	"github.com/ackafter/ackafter/keyfunc"
)

// eventReader finds the events in the requests of a Sender.
type eventReader struct {
	id          func(h http.Header, m *broker.Message) (string, error)
	time        eventtime.Func
	fingerprint fingerprint.Func
	split       func(body []byte) ([][]byte, error) // nil if a request has one event
	reply       Reply
	secret      []string
}

// newEventReader validates a Sender. signedID is the id that its Proof defines, or nil.
func newEventReader(s Sender, signedID func(http.Header) (string, error)) (*eventReader, error) {
	e := &eventReader{time: s.Time, fingerprint: s.Fingerprint, split: s.Split, reply: s.Reply, secret: slices.Clone(s.SecretHeaders)}
	e.reply.Header = s.Reply.Header.Clone()
	if s.Events != "" && s.Split != nil {
		return nil, errors.New("the fields Events and Split exclude each other")
	}
	if s.Events != "" {
		path, err := parseEventsPath(s.Events)
		if err != nil {
			return nil, fmt.Errorf("field Events: %w", err)
		}
		e.split = path.split
	}
	switch {
	case !nilptr.Is(s.ID):
		if err := keyfunc.Validate(s.ID); err != nil {
			return nil, fmt.Errorf("field ID: %w", err)
		}
		if e.split != nil && strings.HasPrefix(s.ID.Definition(), "header:") {
			return nil, errors.New("field ID: must read the body, because the events of a request have the same headers")
		}
		e.id = func(_ http.Header, m *broker.Message) (string, error) { return keyfunc.Derive(s.ID, m) }
	case signedID != nil && e.split == nil:
		e.id = func(h http.Header, _ *broker.Message) (string, error) { return signedID(h) }
	default:
		return nil, errors.New("field ID: must be set")
	}
	return e, nil
}

// read returns the Event of a request. secret lists the headers that the proof has found to be secret.
func (e *eventReader) read(h http.Header, body []byte, secret []string) (event Event, err error) {
	secret = slices.Concat(secret, e.secret)
	m := &broker.Message{Headers: messageHeaders(h, secret), Body: body}
	if e.split == nil {
		event = e.readOne(h, m)
		err = event.invalid
	} else {
		event, err = e.readList(h, m)
	}
	if err != nil {
		return Event{}, err
	}
	event.SecretHeaders = secret
	e.reply.addTo(&event)
	return event, nil
}

func (e *eventReader) readOne(h http.Header, m *broker.Message) Event {
	event := Event{body: m.Body}
	var err error
	if event.ID, err = e.id(h, m); err != nil {
		event.invalid = fmt.Errorf("id of the event: %w", err)
	}
	if e.time != nil {
		if at, err := e.time(m); err == nil {
			event.Time = at
		} else if !errors.Is(err, timestamp.ErrPlaceholder) {
			event.unread = fmt.Errorf("the event has no time: %w", err)
		}
	}
	if e.fingerprint != nil {
		if sum, err := e.fingerprint(m); err == nil {
			event.fingerprint = sum
		} else {
			event.unread = errors.Join(event.unread, fmt.Errorf("the fingerprint failed, so resends are compared byte by byte: %w", err))
		}
	} else if e.split != nil {
		event.fingerprint, _ = jsonFingerprint(m) // An event that is not JSON is compared by its bytes.
	}
	return event
}

// jsonFingerprint ignores indentation, which may depend on an event's place in its request.
var jsonFingerprint = fingerprint.JSON()

// readList returns an Event that holds the events of a request.
func (e *eventReader) readList(h http.Header, request *broker.Message) (Event, error) {
	bodies, err := e.split(request.Body)
	if err != nil {
		return Event{}, err
	}
	if len(bodies) > maxEvents {
		return Event{}, errTooManyEvents
	}
	list := make([]Event, len(bodies))
	for i, body := range bodies {
		list[i] = e.readOne(h, &broker.Message{Headers: request.Headers, Body: body})
	}
	// If no event has an id, the declaration is probably wrong. The sender's retries leave time to correct it.
	if len(list) > 0 && !slices.ContainsFunc(list, func(e Event) bool { return e.invalid == nil }) {
		return Event{}, fmt.Errorf("no event that Sender.Events or Split finds has an id: %w", list[0].invalid)
	}
	for i := range list {
		if event := &list[i]; event.invalid != nil {
			event.ID = hashID(contentOf(event.body))
			event.invalid = fmt.Errorf("webhook: %w; a retry runs the event with the hash of its body as its id", event.invalid)
		}
	}
	return Event{ID: hashID(request.Body), list: list}, nil
}

// contentOf returns what is equal for all spellings of a JSON value, or else the body.
func contentOf(body []byte) []byte {
	if sum, err := jsonFingerprint(&broker.Message{Body: body}); err == nil {
		return sum
	}
	return body
}

func hashID(body []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(body)) }
