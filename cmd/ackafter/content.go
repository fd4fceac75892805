package main

import (
	"encoding/hex"
	"unicode/utf8"
)

// content is arbitrary bytes as JSON: text if they are valid UTF-8, otherwise base64.
type content struct {
	Text   *string `json:"text,omitempty"`
	Base64 []byte  `json:"base64,omitempty"`
}

// newContent returns nil for nil, which JSON shows as null.
func newContent(b []byte) *content {
	switch {
	case b == nil:
		return nil
	case utf8.Valid(b):
		s := string(b)
		return &content{Text: &s}
	}
	return &content{Base64: b}
}

// fingerprint returns the beginning of a hash, enough to compare by eye.
func fingerprint(b []byte) string {
	const short = 6
	return hex.EncodeToString(b[:min(len(b), short)])
}
