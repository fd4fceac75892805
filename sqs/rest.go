package sqs

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"slices"
	"unicode/utf8"

	"github.com/ackafter/ackafter/broker"
)

// AttributeRest is the message attribute in which a Publisher sends the parts of a message
// that SQS cannot carry. A Source restores them. Its value is a JSON object:
//
//	{"body": "base64", "key": "order 7", "headers": [{"name": "a", "value": "1"}]}
//
// All members are optional. body names the body's encoding: "base64", or "empty" and "nil"
// when the body is a placeholder. key is the message's key if it differs from the group.
// headers lists, in order, the headers that exceed the ten attributes or are not valid
// attributes. A name, value or key that is not text is an object {"base64": "..."}. A nil
// value is null.
//
// Copies of dead letters need this, because they can have any body, any key and more than
// ten headers. Everything that fits stays in its usual place, so other readers can still
// use the queue; an envelope around the whole message would prevent that. A Source always
// trusts the attribute, because its sender could equally send those headers. It never takes
// system attributes such as HeaderGroupID from it.
const AttributeRest = "ackafter-rest"

// The encodings of a body that SQS cannot carry unchanged.
const (
	bodyBase64 = "base64"
	bodyEmpty  = "empty"
	bodyNil    = "nil"
)

// placeholder replaces an empty body, which SQS refuses.
const placeholder = "-"

// rest is what AttributeRest holds.
type rest struct {
	Body    string       `json:"body,omitempty"`
	Key     *jsonBytes   `json:"key,omitempty"`
	Headers []restHeader `json:"headers,omitempty"`
}

type restHeader struct {
	Name  jsonBytes `json:"name"`
	Value jsonBytes `json:"value"`
}

func (r *rest) empty() bool { return r.Body == "" && r.Key == nil && len(r.Headers) == 0 }

// jsonBytes is a byte string that JSON encodes as text if possible.
type jsonBytes []byte

// inBase64 is the JSON form of jsonBytes that are not text.
type inBase64 struct {
	Base64 []byte `json:"base64"`
}

// MarshalJSON implements json.Marshaler.
func (p jsonBytes) MarshalJSON() ([]byte, error) {
	switch {
	case p == nil:
		return []byte("null"), nil
	case isText(p):
		return plainJSON(string(p))
	}
	return json.Marshal(inBase64{p})
}

// plainJSON is json.Marshal without HTML escaping.
func plainJSON(v any) ([]byte, error) {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), err
}

// UnmarshalJSON implements json.Unmarshaler.
func (p *jsonBytes) UnmarshalJSON(raw []byte) error {
	var text *string
	if err := json.Unmarshal(raw, &text); err == nil {
		*p = nil
		if text != nil {
			*p = jsonBytes(*text)
		}
		return nil
	}
	var coded inBase64
	if err := json.Unmarshal(raw, &coded); err != nil {
		return err
	}
	if coded.Base64 == nil {
		return errors.New("neither text nor base64")
	}
	*p = coded.Base64
	return nil
}

// isText reports whether b has only characters that SQS accepts. It does not check that b is non-empty.
func isText(b []byte) bool {
	if !utf8.Valid(b) {
		return false
	}
	for _, c := range string(b) {
		switch {
		case c == '\t' || c == '\n' || c == '\r':
		case c < ' ' || c == 0xFFFE || c == 0xFFFF:
			return false
		}
	}
	return true
}

// restoreRest restores the parts of m that a Publisher moved into AttributeRest. An invalid attribute stays
// a header. It never restores system headers, because only SQS may set those.
func restoreRest(m *broker.Message) {
	i := slices.IndexFunc(m.Headers, func(h broker.Header) bool { return h.Name == AttributeRest })
	if i < 0 {
		return
	}
	var r rest
	if json.Unmarshal(m.Headers[i].Value, &r) != nil {
		return
	}
	switch r.Body {
	case "":
	case bodyBase64:
		body, err := base64.StdEncoding.DecodeString(string(m.Body))
		if err != nil {
			return
		}
		m.Body = body
	case bodyEmpty:
		m.Body = []byte{}
	case bodyNil:
		m.Body = nil
	default:
		return
	}
	if r.Key != nil {
		m.Key = *r.Key
	}
	m.Headers = slices.Delete(m.Headers, i, i+1)
	for _, h := range r.Headers {
		if name := string(h.Name); !isSystemHeader(name) {
			m.Headers = append(m.Headers, broker.Header{Name: name, Value: h.Value})
		}
	}
}

func isSystemHeader(name string) bool {
	for _, h := range systemHeaders {
		if h.header == name {
			return true
		}
	}
	return false
}
