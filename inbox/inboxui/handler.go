package inboxui

import (
	"context"
	"errors"
	"fmt"
	"html/template"
	"log/slog"
	"net/http"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/signin"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// maxConnections is how many requests use the database at once. The dashboard may share its pool with consumers.
const maxConnections = 2

// securityHeaders are sent with every response. The Referrer-Policy is not no-referrer, because browsers would then
// also omit the origin that the cross-origin check needs.
var securityHeaders = map[string]string{
	"Content-Security-Policy":      "default-src 'none'; style-src 'self'; img-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
	"Cross-Origin-Resource-Policy": "same-origin",
	"X-Content-Type-Options":       "nosniff",
	"Referrer-Policy":              "same-origin",
	"Cache-Control":                "no-store",
}

// dashboard is the handler that New returns.
type dashboard struct {
	admin     *operations.Admin
	cfg       Config
	origins   *http.CrossOriginProtection
	templates *template.Template
	// connections is a semaphore with maxConnections slots.
	connections chan struct{}
}

// New returns the dashboard for admin's database. cfg needs a User. The handler may serve
// requests concurrently, uses at most two database connections at a time, and holds nothing that needs
// closing.
//
// New does not query the database. It returns an error for a nil admin, and one that names the field
// for an invalid Config.
func New(admin *inboxadmin.Admin, cfg *Config) (http.Handler, error) {
	if admin == nil {
		return nil, errors.New("inboxui: admin: must not be nil")
	}
	full, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	d := &dashboard{admin: (*operations.Admin)(admin), cfg: full, origins: http.NewCrossOriginProtection(), connections: make(chan struct{}, maxConnections)}
	for _, origin := range full.TrustedOrigins {
		if err := d.origins.AddTrustedOrigin(origin); err != nil {
			return nil, fmt.Errorf("inboxui: config: TrustedOrigins: %w", err)
		}
	}
	if d.templates, err = parseTemplates(); err != nil {
		return nil, fmt.Errorf("inboxui: parse the templates: %w", err)
	}
	return d, nil
}

// view is one page of the dashboard. The query parameter "view" selects it.
type view struct {
	// section is the entry of the navigation that it belongs to.
	section string
	// filters lists the parameters in allFilters that the page supports.
	filters []string
	// get reads what the page shows.
	get func(ctx context.Context, r *request) (response, error)
	// post performs an action and returns the URL to continue at. It is nil for a read-only view.
	post func(ctx context.Context, r *request) (string, error)
}

var (
	keyFilters    = []string{"consumer", "tenant", "key"}
	outboxFilters = append([]string{"state", "destination", "id"}, keyFilters...)
	timerFilters  = []string{"job", "tenant", "timer"}
	oneMessage    = []string{"id"}
	pauseFilters  = []string{"consumer", "destination"}
)

// views maps the values of the parameter "view" to the pages. The empty name is the overview.
var views = map[string]view{
	"":               {"overview", []string{"consumer"}, getOverview, nil},
	"pause":          {"overview", pauseFilters, getPause, postPause},
	"resume":         {"overview", pauseFilters, getPause, postResume},
	"retire":         {"overview", []string{"consumer"}, getRetire, postRetire},
	"search":         {"search", []string{"consumer", "tenant"}, getSearch, nil},
	"key":            {"search", keyFilters, getKey, nil},
	"failures":       {"failures", parkedFilters, getFailures, nil},
	"messages":       {"failures", parkedFilters, getMessages, nil},
	"message":        {"failures", oneMessage, getMessage, nil},
	"body":           {"failures", oneMessage, getBody, nil},
	"correct":        {"failures", oneMessage, getCorrect, postCorrect},
	"confirm":        {"failures", append([]string{"id", "before"}, parkedFilters...), getConfirm, postConfirm},
	"calls":          {"calls", []string{"consumer"}, getCalls, nil},
	"resolve":        {"calls", keyFilters, getResolve, postResolve},
	"dismiss":        {"calls", nil, getDismiss, postDismiss},
	"timers":         {"timers", timerFilters, getTimers, nil},
	"timer":          {"timers", timerFilters, getTimer, postTimer},
	"outbox":         {"outbox", outboxFilters, getOutbox, nil},
	"outbox-body":    {"outbox", []string{"id", "state"}, getOutboxBody, nil},
	"outbox-confirm": {"outbox", outboxFilters, getOutboxConfirm, postOutboxConfirm},
	"actions":        {"actions", append([]string{"destination", "since", "until"}, keyFilters...), getActions, nil},
}

// response is a page or a download.
type response interface {
	write(w http.ResponseWriter, r *request) error
}

// ServeHTTP implements http.Handler. It rejects a request without a user, and turns any error into an error page.
func (d *dashboard) ServeHTTP(w http.ResponseWriter, hr *http.Request) {
	for name, value := range securityHeaders {
		w.Header().Set(name, value)
	}
	r := &request{dashboard: d, http: hr, user: d.cfg.User(hr)}
	if r.user == "" {
		http.Error(w, "The dashboard needs a user who has signed in. On the service's own machine, open the sign-in link that it has logged.", http.StatusForbidden)
		return
	}
	// If this is the sign-in link for the local machine, Redeem sets the cookie and redirects.
	if signin.Redeem(w, hr) {
		return
	}
	ctx := hr.Context()
	err := r.serve(ctx, w)
	if err == nil {
		return
	}
	failure, expected := errors.AsType[*statusError](err)
	if !expected {
		failure = d.explain(err)
		if ctx.Err() == nil { // Otherwise the user has left the page.
			d.cfg.Logger.ErrorContext(ctx, "inboxui: a request failed", slog.String("view", r.query.Get("view")), slog.Any("error", err))
		}
	}
	errorPage := page{status: failure.status, template: "error", title: http.StatusText(failure.status), data: failure}
	if err := errorPage.write(w, r); err != nil {
		http.Error(w, failure.Text, failure.status)
	}
}

// serve responds with an asset, performs an action, or reads and renders a page. The caller shows its error.
func (r *request) serve(ctx context.Context, w http.ResponseWriter) error {
	if err := r.parseQuery(); err != nil {
		return err
	}
	name := r.query.Get("view")
	method := r.http.Method
	reads := method == http.MethodGet || method == http.MethodHead
	if a, ok := assets[name]; ok && reads {
		return a.write(w, r)
	}
	v, known := views[name]
	r.section = v.section
	switch filterErr := r.checkFilters(v); {
	case !known:
		return failf(http.StatusNotFound, "The dashboard has no such page.")
	case v.post != nil && !r.mayAct():
		return failf(http.StatusForbidden, "The dashboard is read-only. Actions need Config.AllowActions, or ackafter ui --allow-actions.")
	case filterErr != nil:
		return filterErr
	case method == http.MethodPost && v.post != nil:
		return r.act(ctx, w, v)
	case !reads:
		w.Header().Set("Allow", "GET, HEAD")
		return failf(http.StatusMethodNotAllowed, "This page does not accept the request's method.")
	}
	result, err := r.read(ctx, v)
	if err != nil {
		return err
	}
	return result.write(w, r)
}

// read checks the tables and the parameter "consumer", and reads what a view shows.
func (r *request) read(ctx context.Context, v view) (result response, err error) {
	err = r.withDatabase(ctx, func(ctx context.Context) (err error) {
		if err := r.admin.Check(ctx); err != nil {
			return err
		}
		if err := r.checkConsumer(ctx); err != nil {
			return err
		}
		if r.now, err = r.admin.Now(ctx); err == nil {
			result, err = v.get(ctx, r)
		}
		return err
	})
	return result, err
}

// act performs a view's action, and redirects so that a reload does not repeat it.
func (r *request) act(ctx context.Context, w http.ResponseWriter, v view) error {
	if r.origins.Check(r.http) != nil {
		return failf(http.StatusForbidden, "The request came from another site, so nothing was changed. If a proxy rewrites the Host header, set Config.TrustedOrigins.")
	}
	if err := r.parseForm(w); err != nil {
		return err
	}
	next, err := v.post(ctx, r)
	if err != nil {
		return r.showFormAgain(ctx, w, v, err)
	}
	return redirect(next).write(w, r)
}

// withDatabase waits until fewer than maxConnections requests use the database, and then calls fn. Config.Timeout
// limits the wait and the call together.
func (d *dashboard) withDatabase(ctx context.Context, fn func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, d.cfg.Timeout)
	defer cancel()
	select {
	case d.connections <- struct{}{}:
		defer func() { <-d.connections }()
	case <-ctx.Done():
		return fmt.Errorf("wait for other requests of the dashboard: %w", ctx.Err())
	}
	err := fn(ctx)
	if err != nil && ctx.Err() != nil && !errors.Is(err, ctx.Err()) { // Some drivers report only the cancellation.
		err = fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	return err
}

// statusError is a failure with the text for its error page.
type statusError struct {
	status       int
	Text, Detail string
}

func (e *statusError) Error() string { return e.Text }

func failf(status int, format string, args ...any) error {
	return &statusError{status: status, Text: fmt.Sprintf(format, args...)}
}

// explain returns the status and the text of the error page for a database error.
func (d *dashboard) explain(err error) *statusError {
	e := &statusError{status: http.StatusInternalServerError, Text: "The database returned an error.", Detail: err.Error()}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		e.status = http.StatusGatewayTimeout
		e.Text = fmt.Sprintf("The database did not answer within %v. Try again, or narrow the page to a tenant or a consumer.", d.cfg.Timeout)
	case errors.Is(err, inbox.ErrNoSchema), errors.Is(err, inbox.ErrSchemaVersion):
		e.status = http.StatusServiceUnavailable
		e.Text = "The inbox tables are missing or too old. Check the database URL and inboxadmin.Config.Schema, or run ackafter migrate up."
	case sqlstate.IsDenied(err):
		e.status = http.StatusForbidden
		e.Text = "The dashboard's database role lacks a privilege. For pages, run the statements of: ackafter migrate grants ROLE --read-only. " +
			"For actions, run those of: ackafter migrate grants ROLE --operator."
	}
	return e
}
