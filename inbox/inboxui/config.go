package inboxui

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/ackafter/ackafter/internal/text/loglimit"
)

// DefaultTimeout is the default of Config.Timeout.
const DefaultTimeout = 5 * time.Second

// Config configures a dashboard. Only User is required. New copies it.
type Config struct {
	// AllowActions lets users retry and discard parked and outbox messages, resolve pipeline calls, dismiss notices,
	// cancel timers or run them now, pause, resume and retire. Default: the dashboard is read-only.
	AllowActions bool

	// AllowCorrections also lets users edit the body of a dead letter and retry it; see operations.Admin.Correct.
	// It requires AllowActions and ShowBodies. Default false.
	AllowCorrections bool

	// User returns the name of the authenticated user who sent a request. The name is logged and
	// stored with each action, and goes into the note of a discarded message. A request with an empty name gets 403.
	// User is required; without a sign-in of your own, pass ackafter.LocalUser. It may be called concurrently.
	User func(r *http.Request) string

	// ShowBodies shows the bodies, headers, broker keys and lanes of parked messages, stored results, and the requests
	// and results of pipeline steps. It also offers the bodies of outbox messages as downloads. By default the pages
	// show only the sizes.
	ShowBodies bool

	// Timeout limits the database queries of one page together, and each batch of an action. When it
	// passes, the running statement is canceled. Zero selects DefaultTimeout. Negative is an error.
	Timeout time.Duration

	// TrustedOrigins lists other origins that may send actions, such as "https://admin.example.com". Set it if a proxy
	// rewrites the Host header of a plain HTTP site. Nil: none.
	TrustedOrigins []string

	// AcceptFindings lists the codes of findings, such as "fsync", to downgrade to the severity info. An unknown code
	// has no effect. Nil: none.
	AcceptFindings []string

	// Logger receives each action at level Info and each failed page at level Error. Nil: slog.Default().
	Logger *slog.Logger
}

// withDefaults validates a copy of c and fills its defaults.
func (c *Config) withDefaults() (Config, error) {
	var full Config
	if c != nil {
		full = *c
		full.AcceptFindings = append([]string(nil), c.AcceptFindings...)
	}
	switch {
	case full.User == nil:
		return Config{}, errors.New("inboxui: config: User: must not be nil, because the dashboard shows keys and errors; pass ackafter.LocalUser to allow only this machine")
	case full.AllowCorrections && (!full.AllowActions || !full.ShowBodies):
		return Config{}, errors.New("inboxui: config: AllowCorrections: requires AllowActions and ShowBodies")
	case full.Timeout < 0:
		return Config{}, fmt.Errorf("inboxui: config: Timeout = %v: must not be negative", full.Timeout)
	}
	full.Timeout = cmp.Or(full.Timeout, DefaultTimeout)
	full.Logger = loglimit.Logger(full.Logger)
	return full, nil
}
