package webhook

import (
	"fmt"
	"log/slog"
	"net/http"
	"strconv"
	"time"

	"github.com/ackafter/ackafter/keyfunc"
)

// The defaults of Config.
const (
	defaultMaxBody = 5 << 20
	defaultTimeout = time.Minute
)

// Config configures a Handler. A nil *Config selects all defaults, and so does a zero
// field. Handler copies the Config, so the caller may change and reuse it.
type Config struct {
	// Endpoint is the first part of every key (see Key) and names the endpoint in logs. Two
	// endpoints that receive the same event both handle it. Default: the request's path, so
	// that an event runs again on every path that leads to the handler, such as "//stripe".
	// Set it for every new endpoint. A change of its value changes the keys, so give an endpoint
	// that is in use the path that it has had. It must be valid UTF-8 of at most 255 bytes, not
	// blank and without NUL.
	Endpoint string

	// SeveralPaths says that events are meant to arrive on several paths. It changes no key.
	// Default false: Logger gets one warning when a verified event arrives on a second path,
	// if the path is part of its key, or if Endpoint is set and the event has no tenant.
	SeveralPaths bool

	// MaxBody is the largest accepted body in bytes, both as received and after decompression.
	// A larger one gets 413. Every request, signed or not, can use that much memory. Default:
	// Sender.MaxBody, 25 MiB with GitHub, and else 5 MiB. Negative is an error.
	MaxBody int64

	// SignedDecoded is for partners that sign the body before they compress it. Default false:
	// the signature covers the compressed body. It has no effect on uncompressed bodies. Only
	// gzip is supported; other encodings get 415. A Proof that reads a Field of the body and
	// does not sign {body} always gets it decompressed.
	SignedDecoded bool

	// StoreFirst stores the event and responds at once. Consumer.RunParked then runs the
	// handler, in any process, with the attempts and delays of inbox.Config.Retry. A duplicate
	// waits at most 50 ms for a running handler. Use it if the handler may outlast the
	// partner's timeout. Default false: the response follows the handler's commit.
	StoreFirst bool

	// InFlightStatus is the status for an event whose earlier delivery is still running after
	// inbox.Config.LockTimeout. It must be 503 (default) or 409. Partners retry after either.
	InFlightStatus int

	// Timeout limits the work for one request. The work continues if the partner disconnects,
	// and the next delivery is then a duplicate. It does not cover reading the body: set the
	// server's ReadTimeout for that. The handlers of a request with many events get half of it.
	// Default 1 minute. Less than 1 ms, or negative, is an error.
	Timeout time.Duration

	// RetrySpan is how long the partner may keep resending an event. Handler returns an error
	// unless inbox.Config.Retention is longer. Default: Sender.RetrySpan, or the partner's known
	// schedule for the other verifiers of this package; else no check. Negative: no check.
	RetrySpan time.Duration

	// Logger receives a line for every response other than 2xx, and for every ignored event
	// time and every request that does not fit Sender.Events. It also gets the warnings about the
	// Sender and about a second path.
	// Bodies and signatures are never logged. Nil: slog.Default().
	Logger *slog.Logger
}

// withDefaults returns a copy of c with every default filled in.
func (c *Config) withDefaults(s *scheme) Config {
	var d Config
	if c != nil {
		d = *c
	}
	if d.MaxBody == 0 {
		d.MaxBody = s.maxBody
	}
	if d.MaxBody == 0 {
		d.MaxBody = defaultMaxBody
	}
	if d.InFlightStatus == 0 {
		d.InFlightStatus = http.StatusServiceUnavailable
	}
	if d.Timeout == 0 {
		d.Timeout = defaultTimeout
	}
	if d.RetrySpan == 0 {
		d.RetrySpan = s.span
	}
	if d.Logger == nil {
		d.Logger = slog.Default()
	}
	return d
}

// validate checks a configuration that has its defaults. retention is how long the
// consumer remembers a key, 0 for ever.
func (c *Config) validate(retention time.Duration) error {
	const maxEndpoint = 255
	switch {
	case len(c.Endpoint) > maxEndpoint:
		return configError("Endpoint", fmt.Sprintf("%.40q...", c.Endpoint), fmt.Sprintf("must have at most %d bytes", maxEndpoint))
	case c.Endpoint != "" && keyfunc.Check(c.Endpoint) != nil:
		return configError("Endpoint", strconv.Quote(c.Endpoint), "must be a text that keys can begin with: not blank, valid UTF-8, no NUL")
	case c.MaxBody < 0:
		return configError("MaxBody", c.MaxBody, "must not be negative")
	case c.InFlightStatus != http.StatusServiceUnavailable && c.InFlightStatus != http.StatusConflict:
		return configError("InFlightStatus", c.InFlightStatus, "must be 503 or 409")
	case c.Timeout < time.Millisecond:
		return configError("Timeout", c.Timeout, "must be at least 1ms")
	case retention > 0 && c.RetrySpan >= retention:
		return configError("RetrySpan", c.RetrySpan, fmt.Sprintf(
			"the partner sends events again for that long, and the consumer forgets them after %v: raise inbox.Config.Retention", retention))
	}
	return nil
}

func configError(field string, value any, rule string) error {
	return fmt.Errorf("webhook: config: %s = %v: %s", field, value, rule)
}
