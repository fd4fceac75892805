package main

import (
	"encoding/hex"
	"strings"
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

// block formats b for a terminal. It keeps line breaks and tabs, and escapes other control characters.
// Binary data becomes a hex dump.
func block(b []byte) string {
	if !utf8.Valid(b) || strings.ContainsRune(string(b), 0) {
		return strings.TrimSuffix(hex.Dump(b), "\n")
	}
	lines := strings.Split(strings.TrimSuffix(string(b), "\n"), "\n")
	for i, line := range lines {
		parts := strings.Split(strings.TrimSuffix(line, "\r"), "\t")
		for j := range parts {
			parts[j] = printable(parts[j])
		}
		lines[i] = strings.Join(parts, "\t")
	}
	return strings.Join(lines, "\n")
}

// fingerprint returns the beginning of a hash, enough to compare by eye.
func fingerprint(b []byte) string {
	const short = 6
	return hex.EncodeToString(b[:min(len(b), short)])
}
