package webhook

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/internal/text/jsontext"
)

// maxEvents limits the events of a request. SendGrid sends up to 768 kB, which hold about 3,000.
const maxEvents = 20_000

var errTooManyEvents = fmt.Errorf("the request has more than %d events", maxEvents)

// eventsPath is Sender.Events, as names.
type eventsPath []string

func parseEventsPath(text string) (eventsPath, error) {
	if text == "." {
		return nil, nil
	}
	names, rule := jsontext.ParsePath(text)
	if rule != "" {
		return nil, fmt.Errorf("%q %s", text, rule)
	}
	isIndex := func(name string) bool {
		return strings.Trim(name, "0123456789*$") == "" || strings.HasSuffix(name, "]")
	}
	if slices.ContainsFunc(names, isIndex) {
		return nil, fmt.Errorf(`%q has an index or a wildcard: a path is names joined by dots, and "." is the body itself`, text)
	}
	return names, nil
}

// split returns the events of a body.
func (p eventsPath) split(body []byte) ([][]byte, error) {
	body = jsontext.TrimBOM(body)
	if !json.Valid(body) {
		return nil, errors.New("the body is not valid JSON")
	}
	return p.appendEvents(nil, bytes.TrimSpace(body))
}

// appendEvents follows the path from a value. It drops nothing that may be an event, so an unexpected value counts as one.
func (p eventsPath) appendEvents(events [][]byte, value []byte) (_ [][]byte, err error) {
	switch value[0] {
	case 'n': // Some encoders write an empty array as null.
		return events, nil
	case '[':
		for element := range jsontext.Elements(value) {
			if events, err = p.appendElement(events, element); err != nil {
				return nil, err
			}
		}
		return events, nil
	}
	return p.appendElement(events, value)
}

func (p eventsPath) appendElement(events [][]byte, value []byte) ([][]byte, error) {
	if len(p) > 0 {
		switch next, err := member(value, p[0]); {
		case err != nil:
			return nil, err
		case next != nil:
			return p[1:].appendEvents(events, next)
		}
	}
	if len(events) == maxEvents {
		return nil, errTooManyEvents
	}
	return append(events, slices.Clip(value)), nil
}

// member returns the value of an object's member, or nil. It refuses a name that encoding/json would read twice, because a
// ProofFunc could then check other events than those that run.
func member(object []byte, name string) (value []byte, _ error) {
	similar := 0
	for m := range jsontext.Members(object) {
		text, _ := jsontext.AppendUnescaped(nil, m.Name) // An invalid name matches none.
		if string(text) == name {
			value = object[m.Start:m.End]
		}
		if strings.EqualFold(string(text), name) {
			similar++
		}
	}
	if similar > 1 {
		return nil, fmt.Errorf("the field %q is repeated", name)
	}
	return value, nil
}
