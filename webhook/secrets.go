package webhook

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// checkSecrets rejects secrets that would match no signature, or that anyone could sign with.
func checkSecrets(secrets []string) error {
	if len(secrets) == 0 {
		return errors.New("needs a secret")
	}
	for i, s := range secrets {
		switch {
		case s == "":
			return fmt.Errorf("secret %d is empty", i+1)
		case strings.TrimSpace(s) != s:
			return fmt.Errorf("secret %d begins or ends with white space", i+1)
		}
	}
	return nil
}

// isAnyOf compares hashes, so that its duration reveals neither a secret's content nor its length.
func isAnyOf(text string, secrets []string) bool {
	got := sha256.Sum256([]byte(text))
	matches := 0
	for _, secret := range secrets {
		want := sha256.Sum256([]byte(secret))
		matches += subtle.ConstantTimeCompare(got[:], want[:])
	}
	return matches > 0
}

// shortestSecret is the length from which a secret is not part of other texts by chance.
const shortestSecret = 8

// secretFinder returns a function that reports whether a text has one of the secrets. A short one has to be the whole text.
func secretFinder(secrets ...string) func(text string) bool {
	long := slices.DeleteFunc(slices.Clone(secrets), func(secret string) bool { return len(secret) < shortestSecret })
	return func(text string) bool { return slices.Contains(secrets, text) || containsSpelled(text, long) }
}

// escape matches the escapes of URLs and of JSON strings.
var escape = regexp.MustCompile(`%[[:xdigit:]]{2}|\\u[[:xdigit:]]{4}|\\["\\/]`)

func unescape(escaped string) string {
	if text, err := url.PathUnescape(escaped); err == nil && text != escaped {
		return text
	}
	if text, err := strconv.Unquote(`"` + escaped + `"`); err == nil {
		return text
	}
	return escaped[1:]
}

// containsSpelled reports whether text contains one of the parts, with or without escapes. Each proxy may add a level of them.
func containsSpelled(text string, parts []string) bool {
	const levels = 4
	for range levels {
		spaced := strings.ReplaceAll(text, "+", " ")
		if slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(spaced, strings.ReplaceAll(part, "+", " ")) }) {
			return true
		}
		if !strings.ContainsAny(text, `%\`) {
			break
		}
		text = escape.ReplaceAllStringFunc(text, unescape)
	}
	return false
}

// headersWith finds the headers in which a proxy repeats a secret, such as X-Original-URI.
func headersWith(h http.Header, holdsSecret func(string) bool) (names []string) {
	for name, values := range h {
		isInPieces := isSplit(values) && (holdsSecret(strings.Join(values, ",")) || holdsSecret(strings.Join(values, ", ")))
		if isInPieces || slices.ContainsFunc(values, holdsSecret) {
			names = append(names, name)
		}
	}
	return names
}

// withoutSecrets returns the text of an error for the log. An SDK may quote a secret that it cannot parse, or a URL that has one.
func withoutSecrets(err error, secrets []string) string {
	text := err.Error()
	for _, secret := range secrets {
		text = strings.NewReplacer(secret, "[secret]", url.QueryEscape(secret), "[secret]").Replace(text)
	}
	if secretFinder(secrets...)(strings.ReplaceAll(text, "[secret]", " ")) {
		return "the error's text is left out, because it has a secret"
	}
	return text
}
