package inboxui

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"embed"
	"fmt"
	"html/template"
	"net/http"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/text/display"
)

var (
	//go:embed templates/*.html
	templateFiles embed.FS
	//go:embed assets/style.css
	styleFile []byte
	//go:embed assets/icon.svg
	iconFile []byte
)

// asset is a file that pages refer to.
type asset struct {
	contentType string
	content     []byte
}

var assets = map[string]asset{"style": {"text/css; charset=utf-8", styleFile}, "icon": {"image/svg+xml", iconFile}}

// assetVersion is a hash of the assets. It is part of their URLs, so that browsers can cache them and still load new
// ones after a change.
var assetVersion = fmt.Sprintf("%.6x", sha256.Sum256(slices.Concat(styleFile, iconFile)))

// write implements response.
func (a asset) write(w http.ResponseWriter, _ *request) error {
	w.Header().Set("Content-Type", a.contentType)
	w.Header().Set("Cache-Control", "private, max-age=86400")
	_, _ = w.Write(a.content) // It fails only if the client has gone.
	return nil
}

// Pages cut long texts after this many characters.
const (
	maxLine = 160 // a key or an error in a list
	maxKey  = 512 // a key in a heading
)

// parseTemplates returns the templates. They pass stored texts through "text", "line", "key" or "lines",
// which make control characters visible. html/template then escapes the result.
func parseTemplates() (*template.Template, error) {
	return template.New("").Funcs(template.FuncMap{
		"text":  display.Printable,
		"line":  func(s string) string { return display.Printable(display.Shortened(s, maxLine)) },
		"key":   func(s string) string { return display.Printable(display.Shortened(s, maxKey)) },
		"lines": func(s string) string { return display.Block([]byte(s)) },

		"number": display.Grouped,
		"plural": display.Plural,
		"int64":  func(n int) int64 { return int64(n) },
		"span":   display.Span,
		"place":  display.Place,
		"clock":  func(t time.Time) string { return t.UTC().Format(display.MomentLayout) },

		"link": link, "extend": extend, "keyLink": keyLink, "messageLink": messageLink, "resolveLink": resolveLink,
		"causeLink": causeLink, "jobLabel": labelOf, "jobActions": jobActions,
		"advice": adviceFor, "overtaken": func() string { return display.Overtaken },
	}).ParseFS(templateFiles, "templates/*.html")
}

// page is a response that a template renders.
type page struct {
	status   int // zero: 200
	template string
	title    string
	data     any // the type that the template expects
	// refresh makes the browser reload the page periodically.
	refresh bool
	near    []string // similar keys to suggest if the page has no rows
	// problem is the error in the page's form, which the user has posted.
	problem *statusError
}

// frame is the argument of the templates: a page's data and what all pages share.
type frame struct {
	r    *request
	Data any
	// Section is the current entry of the navigation, and Asset is assetVersion. Notice is the banner with the result
	// of the last action. MayAct means that actions are allowed, and Near has similar keys to suggest.
	Title, Section, User, Asset string
	Notice                      banner
	Problem                     *statusError
	Now                         time.Time
	MayAct, Refresh, ShowBodies bool
	Near                        []string
}

// write implements response. It renders into a buffer, so that an error in a template sends no partial page.
func (p page) write(w http.ResponseWriter, r *request) error {
	var b bytes.Buffer
	err := r.templates.ExecuteTemplate(&b, p.template, &frame{
		r: r, Data: p.data, Title: p.title, Section: r.section, User: r.user, Asset: assetVersion,
		Notice: r.notice(), Problem: p.problem, Now: r.now, MayAct: r.mayAct(), Refresh: p.refresh, ShowBodies: r.cfg.ShowBodies, Near: p.near,
	})
	if err != nil {
		return fmt.Errorf("render the page: %w", err)
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(cmp.Or(p.status, http.StatusOK))
	_, _ = b.WriteTo(w) // It fails only if the client has gone.
	return nil
}

// Param returns a parameter of the page's URL.
func (f *frame) Param(name string) string { return f.r.query.Get(name) }

// Here returns the page's URL with some parameters replaced.
func (f *frame) Here(pairs ...string) string { return f.r.here(pairs...) }

// moment is the argument of the templates "ago" and "time": one time in ISO 8601, as people read it, and as its
// distance from now.
type moment struct{ Machine, Absolute, Relative string }

// At formats a time. It returns nil for the zero time.
func (f *frame) At(t time.Time) *moment { return f.r.moment(t) }

func (r *request) moment(t time.Time) *moment {
	if t.IsZero() {
		return nil
	}
	t = t.UTC()
	return &moment{t.Format("2006-01-02T15:04:05.000Z"), t.Format(display.MomentLayout), display.Distance(t, r.now)}
}

// field is the argument of the template "field".
type field struct{ Label, Name, Value string }

// Field returns the input for a parameter of the page's URL.
func (f *frame) Field(label, name string) field { return field{label, name, f.Param(name)} }
