package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/internal/display"
	"github.com/ackafter/ackafter/internal/jsontext"
	"github.com/ackafter/ackafter/internal/timestamp"
)

// The line formats of replay files, see docs/replay.md. Errors name fields and never quote
// a value, as those of encoding/json may.

var errNoContent = errors.New(`has no content: export with "ackafter dead export --bodies", or pass --plain-bodies if each line is a message's body`)

func checkSyntax(line []byte) error {
	if json.Valid(line) {
		return nil
	}
	switch trimmed := bytes.TrimSpace(line); {
	case string(trimmed) == "[":
		return errors.New("starts a JSON array: convert the file to one message per line with jq -c '.[]'")
	case bytes.Contains(trimmed, []byte("}\r{")):
		return errors.New("holds several messages separated by CR: lines must end with LF or CRLF")
	}
	var offset int64
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(line, new(json.RawMessage))); ok {
		offset = syntax.Offset
	}
	return fmt.Errorf("is not a JSON object: syntax error near byte %d; each line must hold one whole message, as jq -c writes it", offset)
}

// parsePlain returns the message whose body is the line.
func parsePlain(line []byte) (*broker.Message, error) {
	if err := checkSyntax(line); err != nil {
		return nil, err
	}
	top, _ := field{raw: line}.object() // Any other JSON value has no members, and can be a body too.
	switch {
	case top.has("message_key") && top.has("parked_at"):
		return nil, errors.New(`is a line of "ackafter dead export": leave out --plain-bodies`)
	case top.has("topic") && top.has("offset") && top.has("tstype") && top.has("payload"):
		return nil, errors.New("is an envelope of kcat -J, not a body: run kcat without -J")
	}
	return &broker.Message{Body: bytes.Clone(line)}, nil
}

// parseExported returns the message of an export line; nil if it was discarded.
func parseExported(line []byte) (*broker.Message, error) {
	if err := checkSyntax(line); err != nil {
		return nil, err
	}
	top, err := field{raw: line}.object()
	if err != nil {
		return nil, err
	}
	var state string
	if top.get("state").text(&state) == nil && state == string(driver.ParkedDiscarded) {
		return nil, nil
	}
	if top.get("content").isNull() {
		return nil, errNoContent
	}
	for _, name := range []string{"body", "headers", "broker_key"} {
		if top.has(name) {
			return nil, top.get(name).errorf(`belongs inside "content"`)
		}
	}
	m := &broker.Message{}
	if err := cmp.Or(readContent(top.get("content"), m), readOrigin(top, m)); err != nil {
		return nil, err
	}
	return m, nil
}

// readOrigin reads where and when the message was first published.
func readOrigin(top jsonObject, m *broker.Message) error {
	var at string
	err := cmp.Or(top.get("message_id").text(&m.ID), top.get("source").text(&m.Source), top.get("message_time").text(&at))
	if err != nil {
		return err
	}
	if f := top.get("position"); !f.isNull() {
		// Data frame tools write 7 as 7.0, and some JSON encoders as "7".
		offset, err := strconv.ParseInt(strings.TrimSuffix(strings.Trim(string(f.raw), `"`), ".0"), 10, 64)
		if err != nil {
			return f.errorf("must be a whole number")
		}
		m.Position = broker.At(offset)
	}
	if f := top.get("message_time"); !f.isNull() {
		if m.Time, err = timestamp.Parse(at); err != nil {
			return f.errorf("%v", err)
		}
	}
	return nil
}

func readContent(f field, m *broker.Message) error {
	content, err := f.object("body", "broker_key", "headers")
	switch {
	case err != nil && len(content.members) == 0: // Nothing in it resembles an export.
		return fmt.Errorf("%w (pass --plain-bodies if each line is a message's body)", err)
	case err != nil:
		return err
	}
	if !content.has("body") {
		return content.get("body").errorf(`is missing; a tombstone is written "body": null`)
	}
	return cmp.Or(content.get("body").bytes(&m.Body), content.get("broker_key").bytes(&m.Key), readHeaders(content.get("headers"), m))
}

func readHeaders(f field, m *broker.Message) error {
	var list []json.RawMessage
	if !f.isNull() && json.Unmarshal(f.raw, &list) != nil {
		return f.errorf(`must be an array of {"name": ..., "value": ...}`)
	}
	for i, raw := range list {
		header, err := field{fmt.Sprintf("%s[%d]", f.path, i), raw}.object("name", "value")
		if err != nil {
			return err
		}
		if header.get("name").isNull() {
			return header.get("name").errorf("is missing")
		}
		var h broker.Header
		if err := cmp.Or(header.get("name").text(&h.Name), header.get("value").bytes(&h.Value)); err != nil {
			return err
		}
		m.Headers = append(m.Headers, h)
	}
	return nil
}

// field is a valid JSON value with its path in the line. raw is nil if it is absent.
type field struct {
	path string
	raw  json.RawMessage
}

func (f field) isNull() bool { return f.raw == nil || string(f.raw) == "null" }

func (f field) errorf(format string, args ...any) error {
	if f.path == "" {
		return fmt.Errorf(format, args...)
	}
	return fmt.Errorf("field %s %s", display.Printable(display.Shortened(f.path, errorLimit)), fmt.Sprintf(format, args...))
}

// text reads a string. Unlike encoding/json it does not replace a lone surrogate, which
// would change the message's key.
func (f field) text(into *string) error {
	if f.isNull() {
		return nil
	}
	if f.raw[0] != '"' {
		return f.errorf("must be a string")
	}
	text, rule := jsontext.AppendUnescaped(nil, f.raw[1:len(f.raw)-1])
	if rule != "" {
		return f.errorf("%s", rule)
	}
	*into = string(text)
	return nil
}

// bytes reads what newContent writes.
func (f field) bytes(into *[]byte) error {
	if f.isNull() {
		return nil
	}
	forms, err := f.object("text", "base64")
	text := forms.get("text")
	base64 := forms.get("base64")
	switch {
	case err != nil || text.isNull() == base64.isNull():
		return f.errorf(`must be {"text": "..."}, {"base64": "..."} or null; jq converts a JSON value with {text: tojson}`)
	case base64.isNull():
		var s string
		err = text.text(&s)
		*into = []byte(s)
	case json.Unmarshal(base64.raw, into) != nil:
		err = base64.errorf("must be standard base64 with padding")
	}
	return err
}

// jsonObject holds the members of an object by their names in lower case.
type jsonObject struct {
	path    string
	members map[string]json.RawMessage
}

func (o jsonObject) has(name string) bool { return o.members[name] != nil }

func (o jsonObject) get(name string) field {
	return field{strings.TrimPrefix(o.path+"."+name, "."), o.members[name]}
}

// object reads an object without repeated names. If names are given, it allows no others.
func (f field) object(names ...string) (jsonObject, error) {
	o := jsonObject{path: f.path, members: map[string]json.RawMessage{}}
	decoder := json.NewDecoder(bytes.NewReader(f.raw))
	if first, err := decoder.Token(); err != nil || first != json.Delim('{') {
		return o, f.errorf("is not a JSON object")
	}
	for decoder.More() {
		var value json.RawMessage
		token, err := decoder.Token()
		if err != nil || decoder.Decode(&value) != nil {
			return o, f.errorf("is not a JSON object")
		}
		name := strings.ToLower(fmt.Sprint(token))
		switch {
		case o.has(name):
			return o, o.get(name).errorf("is repeated")
		case len(names) > 0 && !slices.Contains(names, name):
			return o, o.get(name).errorf("is unknown; valid fields are %s", quotedList(names))
		}
		o.members[name] = value
	}
	return o, nil
}
