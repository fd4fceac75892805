package idempotency

import (
	"context"
	"errors"
	"net/http"
	"time"
)

// The settings of NewClient. Four times clientAttemptTimeout exceeds a Middleware's default Wait plus its
// HandlerTimeout, and the attempts outlast the lease of a server that has crashed.
const (
	clientAttemptTimeout = 10 * time.Second
	clientMaxAttempts    = 10
)

// NewClient returns a client that gives each call a key and retries the call under that key, also when a
// response never arrives. Its Transport has an AttemptTimeout of 10 s, 10 attempts and no Budget. base sends
// each attempt; nil selects http.DefaultTransport. The client may be used concurrently, and only for servers
// that honour the key.
//
// Limit a whole call with the deadline of its context. Do not set the client's Timeout, because net/http then
// replaces the error that RetryKey needs.
func NewClient(base http.RoundTripper) *http.Client {
	return &http.Client{Transport: &Transport{Base: base, AttemptTimeout: clientAttemptTimeout, MaxAttempts: clientMaxAttempts, Budget: -1}}
}

// RetryKey takes the results of a call through a Transport or Do, and reports whether the call has ended
// without a final response. The request may then have had its effect or not. To find out, send the same
// request with the returned key, see WithKey; a new key could repeat the effect.
//
// That applies to an error, to a response that the Transport would have retried, and to a response such as
// 401 if the key may have been sent before, because that says nothing about the earlier attempt. It never applies to a
// request without a key, such as a GET. RetryKey does not read the body, and may be called concurrently.
func RetryKey(response *http.Response, err error) (key string, unknown bool) {
	var unsettled *unsettledError
	switch {
	case errors.As(err, &unsettled):
		key = unsettled.key
	case response != nil && response.Request != nil:
		key, _ = response.Request.Context().Value(unsettledKey{}).(string)
	}
	return key, key != ""
}

// unsettledKey is the context key under which a response's request carries the result of RetryKey.
type unsettledKey struct{}

// unsettledError adds the result of RetryKey to an error.
type unsettledError struct {
	error
	key string
}

func (e *unsettledError) Unwrap() error { return e.error }

// Timeout is called by url.Error, which does not unwrap its error.
func (e *unsettledError) Timeout() bool {
	var cause interface{ Timeout() bool }
	return errors.As(e.error, &cause) && cause.Timeout()
}

// Temporary is called by url.Error, like Timeout.
func (e *unsettledError) Temporary() bool {
	var cause interface{ Temporary() bool }
	return errors.As(e.error, &cause) && cause.Temporary()
}

// markUnsettled returns the results of a call such that RetryKey finds key in them.
func markUnsettled(ctx context.Context, key string, response *http.Response, err error) (*http.Response, error) {
	if err != nil {
		return response, &unsettledError{error: err, key: key}
	}
	response.Request = response.Request.WithContext(context.WithValue(ctx, unsettledKey{}, key))
	return response, nil
}
