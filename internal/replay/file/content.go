package file

import (
	"unicode/utf8"

	"github.com/ackafter/ackafter/broker"
)

// Content is a message's content in an exported line.
type Content struct {
	BrokerKey *Bytes   `json:"broker_key"`
	Headers   []Header `json:"headers"`
	Body      *Bytes   `json:"body"`
}

// Header is a broker.Header in a Content.
type Header struct {
	Name  string `json:"name"`
	Value *Bytes `json:"value"`
}

// NewContent returns the content of m.
func NewContent(m *broker.Message) *Content {
	c := &Content{BrokerKey: NewBytes(m.Key), Headers: []Header{}, Body: NewBytes(m.Body)}
	for _, h := range m.Headers {
		c.Headers = append(c.Headers, Header{h.Name, NewBytes(h.Value)})
	}
	return c
}

// Bytes is arbitrary bytes as JSON: text if they are valid UTF-8, otherwise base64.
type Bytes struct {
	Text   *string `json:"text,omitempty"`
	Base64 []byte  `json:"base64,omitempty"`
}

// NewBytes returns nil for nil, which JSON shows as null.
func NewBytes(b []byte) *Bytes {
	switch {
	case b == nil:
		return nil
	case utf8.Valid(b):
		s := string(b)
		return &Bytes{Text: &s}
	}
	return &Bytes{Base64: b}
}
