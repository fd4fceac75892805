package idempotency

import (
	"net/http"
	"strings"
)

// isToken reports whether s is a valid header name.
func isToken(s string) bool {
	return s != "" && strings.IndexFunc(s, func(r rune) bool {
		return r <= ' ' || r >= 0x7f || strings.ContainsRune(`"(),/:;<=>?@[\]{}`, r)
	}) < 0
}

// readKey returns the key of a request, or "" if it has none. A bare key and a quoted one, as in the
// IETF draft, are the same key. For an invalid key, rule says what is wrong without quoting the key.
func readKey(h http.Header, name string) (key, rule string) {
	values := h.Values(name)
	if len(values) == 0 {
		return "", ""
	}
	if len(values) > 1 {
		return "", "appears more than once"
	}
	key = strings.Trim(values[0], " \t")
	if strings.HasPrefix(key, `"`) {
		var ok bool
		if key, ok = unquote(key); !ok {
			return "", "begins with a quote but is not one quoted string"
		}
	} else if strings.Contains(key, ",") {
		// A proxy also joins two headers with a comma.
		return "", "contains a comma: quote the key, or send only one"
	}
	switch {
	case strings.Trim(key, " ") == "":
		return "", "is empty"
	case len(key) > maxKey:
		return "", "is longer than 255 bytes"
	case !isPrintable(key):
		return "", "contains characters other than visible ASCII"
	}
	return key, ""
}

// isPrintable reports whether s is printable ASCII.
func isPrintable(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' })
}

// unquote parses an RFC 8941 string that fills all of s.
func unquote(s string) (string, bool) {
	var b strings.Builder
	for i := 1; i < len(s); i++ {
		switch c := s[i]; c {
		case '"':
			return b.String(), i == len(s)-1
		case '\\':
			i++
			validEscape := i < len(s) && (s[i] == '"' || s[i] == '\\')
			if !validEscape {
				return "", false
			}
			b.WriteByte(s[i])
		default:
			b.WriteByte(c)
		}
	}
	return "", false
}
