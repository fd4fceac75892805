package idempotency

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
)

// isRetryable reports whether another attempt may get another response. repeated says that the
// server may have seen the key before this attempt.
func isRetryable(response *http.Response, err error, repeated bool) bool {
	if err != nil {
		var certificate *tls.CertificateVerificationError
		return !errors.As(err, &certificate)
	}
	if response.Header.Get(HeaderReplayed) == "true" {
		return false
	}
	switch strings.ToLower(response.Header.Get("Stripe-Should-Retry")) {
	case "true":
		return response.StatusCode >= http.StatusBadRequest
	case "false":
		return false
	}
	if mediaTypeOf(response.Header) == problemType {
		switch codeOf(response) {
		case codeBody, codeInFlight:
			return true
		case codeConflict, codeUnknown:
			return false
		}
	}
	hasRetryAfter := response.Header.Get("Retry-After") != ""
	switch status := response.StatusCode; status {
	case http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests:
		return true
	case http.StatusConflict:
		// The IETF draft and Stripe respond with a bare 409 while the first request is in
		// progress.
		if hasRetryAfter {
			return true
		}
		return repeated && !isFinalConflict(response)
	case http.StatusLocked:
		return hasRetryAfter
	case http.StatusAccepted:
		return hasRetryAfter && response.Header.Get("Content-Type") == problemType
	case http.StatusNotImplemented, http.StatusHTTPVersionNotSupported:
		return false
	default:
		return status >= http.StatusInternalServerError
	}
}

// isFinalConflict reports whether a 409 is one of this package's that no retry changes.
func isFinalConflict(response *http.Response) bool {
	return slices.Contains([]string{codeConflict, codeExists}, codeOf(response))
}

// codeOf returns the member "code" of a response that was read ahead; "" if there is none.
func codeOf(response *http.Response) string {
	var p struct {
		Code string `json:"code"`
	}
	if body, ok := response.Body.(*complete); !ok || json.Unmarshal(body.all, &p) != nil {
		return ""
	}
	return p.Code
}

// hidesEarlierAttempt reports whether a final response may have been sent without a look at the key, such as
// a 401 for a token that has expired between two attempts. A 400 would have rejected every attempt.
func hidesEarlierAttempt(response *http.Response) bool {
	if response.Header.Get(HeaderReplayed) == "true" {
		return false
	}
	switch response.StatusCode {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusProxyAuthRequired, http.StatusMisdirectedRequest:
		return true
	}
	return false
}
