package shop_test

import (
	"fmt"
	"html"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// An operator uses the dashboard in a real browser, beside a running consumer.
func TestDashboard(t *testing.T) { //nolint:paralleltest // Beside the crash tests, the browser is six times as slow and delays them.
	testenv.Slow(t)
	b := newBrowser(t)
	plain := dashboardNames{consumer: "billing", worker: "billing-7f9c", user: "ada"}
	marked := dashboardNames{consumer: markup("consumer"), tenant: markup("tenant"), worker: markup("worker"), user: markup("user")}
	tasks := []struct {
		name  string
		names dashboardNames
		run   func(o *operator)
	}{
		{"search", plain, searchForOrder},
		{"retry", plain, retryDeadLetter},
		{"discard", plain, discardGroup},
		{"other origin", plain, postFromOtherOrigin},
		{"states", plain, tourStates},
		{"jobs", plain, supportJobs},
		{"dark", plain, preferDark},
		{"markup on a phone", marked, tourMarkup},
	}
	for _, setup := range []struct { //nolint:paralleltest // The subtests share one tab.
		name  string
		rig   func(*testing.T, dashboardNames) *dashboardRig
		path  string   // With a trailing slash, it is stripped.
		quick []string // the tasks that make test runs
	}{
		{"postgres under a prefix", postgresDashboard, "/ops/inbox/", []string{"search", "retry", "states", "jobs", "markup on a phone"}},
		{"postgres at an exact path", postgresDashboard, "/admin/inbox", nil},
		{"sqlite under a prefix", sqliteDashboard, "/ops/inbox/", nil},
	} {
		for _, task := range tasks {
			t.Run(setup.name+"/"+task.name, func(t *testing.T) {
				if !slices.Contains(setup.quick, task.name) {
					testenv.FullOnly(t)
				}
				if task.name == "jobs" && strings.HasPrefix(setup.name, "sqlite") {
					t.Skip("its SQL is for PostgreSQL, and package inboxui tests these pages on SQLite")
				}
				rig := setup.rig(t, task.names)
				mux, handler := http.NewServeMux(), rig.handler
				if prefix, ok := strings.CutSuffix(setup.path, "/"); ok {
					handler = http.StripPrefix(prefix, handler)
				}
				mux.Handle(setup.path, handler)
				task.run(&operator{tab: b.use(t), rig: rig, home: b.serve(t, mux) + setup.path})
			})
		}
	}
}

func searchForOrder(o *operator) {
	o.rig.deliver(orderEvent("4711", "paid"), orderEvent("4711", "shipped"), orderEvent("47110", "paid"))
	o.open("").shows("billing", "3 handled")
	o.fill("input[name=q]", "4711")
	o.pressEnter()
	keys := evaluate[[]string](o.tab, `() => [...document.querySelectorAll("a.key")].map(a => a.innerText)`)
	if want := []string{"4711|paid", "4711|shipped"}; !slices.Equal(keys, want) {
		o.t.Errorf("the search found %q, want %q", keys, want)
	}
	o.click("a.key", "4711|paid").titled("4711|paid").shows("Handled", "billing-7f9c", "memory:orders at position 0")
}

func retryDeadLetter(o *operator) {
	o.rig.deliver(orderEvent("4711", "paid", "error", "card declined"), orderEvent("4712", "paid", "error", "card declined"))
	o.rig.repaired.Store(true)
	o.open("?view=failures").shows("card declined")
	o.click("td.main a", "permanent error")
	o.click("a.key", "4711|paid").shows("Dead letter: permanent error")
	o.click("main a", "Open message").shows("4711|paid", "card declined")
	o.click("a.button", "Retry").shows("Retry 1 message?", "4711|paid")
	o.rig.wantRows("inbox_parked where state = 'dead'", 2)
	o.rig.wantRows("booked", 0)

	o.click("main button", "Retry").titled("4711|paid").shows("Retried 1 message.")
	kit.Eventually(o.t, time.Minute, "the consumer handles the retried message", func() bool { return o.rig.rows("inbox_parked") == 1 })
	o.click("[role=status] a", "Reload").titled("4711|paid").shows("Handled", "billing-7f9c").
		shows("Retried by ada", "card declined").lacks("Dead letter:", "Retried 1")
	o.rig.deliver(orderEvent("4711", "paid"))
	o.rig.wantRows("booked where message_key = '4711|paid'", 1)
	o.rig.wantRows("booked", 1)
	o.rig.wantAction("retry", 1)
}

func discardGroup(o *operator) {
	o.rig.deliver(orderEvent("1", "paid", "error", "test order"), orderEvent("2", "paid", "error", "test order"),
		orderEvent("3", "paid", "error", "card declined"))
	o.open("?view=failures").shows("test order", "card declined")
	o.click("td a.button", "Discard").shows("Discard 2 messages?", "test order") // The largest group is the first.
	o.fill("input[name=note]", "load test")
	o.click("main button", "Discard").shows("Discarded 2 messages.", "card declined").lacks("test order")
	o.click(".tabs a", "Discarded").shows("ada: load test")
	o.rig.wantRows("inbox_parked where state = 'discarded' and body is null and message_key in ('1|paid', '2|paid')", 2)
	o.rig.wantRows("inbox_parked where state = 'dead'", 1)
	o.rig.wantRows("booked", 0)
	o.rig.wantAction("discard", 2)
}

// The other site copies the dashboard's own form, so that only the origin differs.
func postFromOtherOrigin(o *operator) {
	o.rig.deliver(orderEvent("4711", "paid", "error", "card declined"))
	const confirmation = "?view=confirm&action=discard&id=1"
	o.open(confirmation)
	target := evaluate[string](o.tab, `() => document.querySelector("main form").action`)
	other := o.serve(o.t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `<!doctype html><form method="post" action="%s"><input name="note" value="spam"><button>Send</button></form>`, html.EscapeString(target))
	}))
	o.load("open the other site", chromedp.Navigate(other))
	o.arrive("post from the other site", o.mouseOn("button", "Send"), http.StatusForbidden).shows("came from another site")
	o.rig.wantRows("inbox_parked where state = 'dead' and body is not null", 1)
	if logged := o.rig.actions.String(); logged != "" {
		o.t.Errorf("the refused request was logged as an action: %s", logged)
	}

	o.open(confirmation)
	o.fill("input[name=note]", "spam")
	o.pressEnter().shows("Discarded 1 message.")
	o.rig.wantAction("discard", 1)
}

func preferDark(o *operator) {
	const brightness = `() => Math.max(...getComputedStyle(document.body).backgroundColor.match(/\d+/g).slice(0, 3))`
	o.open("")
	light := evaluate[int](o.tab, brightness)
	o.prefer("dark")
	if dark := evaluate[int](o.tab, brightness); light < 200 || dark > 60 {
		o.t.Errorf("the background's brightness is %d of 255 in the light scheme and %d in the dark one", light, dark)
	}
}

// markup returns a value for a field that would break out of text, a title, an attribute or a URL. It
// is short enough that lists do not cut it.
func markup(field string) string {
	return `javascript:` + field + `" injected="' injected='></title><script>alert(1)</script><img src=x onerror=alert(2)>&x=#%+&lt;`
}

// The keys of tourMarkup.
var handledKey, deadKey, runKey = markup("key") + "|paid", markup("key") + "|refunded", markup("key") + "|checkout"

// storeMarkup stores a handled key, a dead letter, a stopped pipeline run and an outbox message.
func storeMarkup(r *dashboardRig) {
	handled := orderEvent(markup("key"), "paid")
	dead := orderEvent(markup("key"), "refunded", "error", markup("error"), markup("header-name"), markup("header-value"))
	dead.Body = fmt.Appendf(nil, `{"amount":9007199254740993,"token":%q,"note":%q}`, strings.Repeat("W", 300), markup("body"))
	for _, m := range []*broker.Message{handled, dead} {
		m.ID, m.Source, m.Key = markup("id"), markup("source"), []byte(markup("broker-key"))
	}
	r.deliver(handled, dead)

	// SQL writes the rest, because encoding/json would escape the markup in results and requests.
	const now = `(select min(processed_at) from inbox)` // Each database stores times in its own way.
	r.exec(`update inbox set result = $1, trace_id = $2`, []byte(markup("result")), markup("trace"))
	r.exec(`update inbox_parked set lane = $1`, []byte(markup("lane")))
	r.exec(`update inbox_consumers set key_definition = $1`, markup("definition"))
	r.exec(`insert into inbox (tenant, consumer, message_key, status, processed_at) values ($1, $2, $3, 'processing', `+now+`)`, r.tenant, r.consumer, runKey)
	r.exec(`insert into inbox_steps (tenant, consumer, message_key, step, kind, status, request, error, correlation_id, started_at)
		values ($1, $2, $3, $4, 'call', 'started', $5, $6, $7, `+now+`)`,
		r.tenant, r.consumer, runKey, markup("step"), []byte(markup("request")), markup("step-error"), markup("correlation"))
	r.exec(`insert into inbox_outbox (destination, lane, message_id, created_at) values ($1, 1, 'a', `+now+`)`, markup("destination"))
}

// tourMarkup reaches every page by its links, in a narrow window and with markup in every field.
func tourMarkup(o *operator) {
	storeMarkup(o.rig)
	o.resize(360)
	o.open("").showsMarkup("consumer", "definition", "destination", "user")
	o.fill("input[name=q]", markup("key"))
	o.pressEnter().titled("Search "+markup("key")).shows(handledKey, deadKey, runKey).showsMarkup("consumer", "tenant")
	o.click("a.key", handledKey).titled(handledKey).shows("Handled").showsMarkup("consumer", "tenant", "worker", "source", "id", "trace", "result")
	o.arrive("open an unknown key", chromedp.Navigate(o.home+"?view=key&key="+url.QueryEscape(markup("key"))), http.StatusNotFound).shows(handledKey)

	o.click("nav a", "Search").showsMarkup("consumer", "definition")
	fields := []string{"q", "consumer", "tenant"}
	typed := map[string]string{"q": markup("typed-q"), "consumer": markup("consumer"), "tenant": markup("typed-tenant")}
	for _, name := range fields {
		o.fill("input[name="+name+"]", typed[name])
	}
	o.pressEnter().shows("No key begins with " + markup("typed-q"))
	for _, name := range fields {
		if got := evaluate[string](o.tab, `name => document.forms[0][name].value`, name); got != typed[name] {
			o.t.Errorf("after the search, the field %s has %q", name, got)
		}
	}

	o.click("nav a", "Open calls").shows(runKey).showsMarkup("consumer", "tenant", "step", "step-error", "correlation")
	o.click("a.button", "Resolve").titled("Resolve "+markup("step")).showsMarkup("consumer", "tenant", "step", "request", "step-error", "correlation")
	o.click("a.key", runKey).titled(runKey).showsMarkup("step", "request", "step-error", "correlation")

	o.click("nav a", "Dead letters").showsMarkup("consumer", "error")
	o.click("td.main a", "permanent error").shows(deadKey).showsMarkup("consumer", "tenant", "error")
	o.click("td a", "Message").shows(deadKey, `"amount": 9007199254740993`, strconv.Quote(markup("body"))).
		showsMarkup("consumer", "tenant", "worker", "source", "id", "error", "header-name", "header-value", "broker-key", "lane")
	o.click("a.button", "Discard").shows(deadKey).showsMarkup("consumer", "tenant", "error")
	o.fill("input[name=note]", markup("note"))
	o.pressEnter().titled(deadKey).shows("Discarded 1 message.", markup("user")+": "+markup("note"))
	o.rig.wantAction("discard", 1)
}

// operator is a user of one dashboard.
type operator struct {
	*tab
	rig  *dashboardRig
	home string // the dashboard's URL
}

func (o *operator) open(query string) *shownPage {
	o.t.Helper()
	return o.arrive("open "+o.home+query, chromedp.Navigate(o.home+query), http.StatusOK)
}

func (o *operator) click(selector, text string) *shownPage {
	o.t.Helper()
	return o.arrive("click "+text, o.mouseOn(selector, text), http.StatusOK)
}

func (o *operator) pressEnter() *shownPage {
	o.t.Helper()
	return o.arrive("press Enter", chromedp.KeyEvent(kb.Enter), http.StatusOK)
}

// inspectPage returns a shownPage. Its flaws are those that no page of the dashboard may have.
const inspectPage = `() => {
	const flaws = [], root = document.documentElement, logo = document.querySelector(".brand > img");
	for (const e of document.querySelectorAll("*")) {
		if (e.matches("script, img") && e !== logo) flaws.push("injected element " + e.outerHTML);
		for (const {name, value} of e.attributes) {
			if (/^(on|injected)/.test(name)) flaws.push("injected attribute " + name + " of " + e.localName);
			if (/^(href|src|action)$/.test(name) && !/^(\?[^#]*|#main|#checks)$/.test(value)) flaws.push("a link is more than a query: " + value);
		}
	}
	if (getComputedStyle(document.body).margin !== "0px") flaws.push("the stylesheet is not applied");
	for (const cell of document.querySelectorAll("td[data-label]")) {
		if (cell.checkVisibility() && cell.offsetHeight < parseFloat(getComputedStyle(cell).fontSize)) flaws.push("the next line overprints " + cell.dataset.label);
	}
	if (!logo?.naturalWidth) flaws.push("the logo is not loaded");
	if (root.scrollWidth > root.clientWidth) flaws.push(root.scrollWidth + " px of content scroll in " + root.clientWidth);
	return {URL: location.href, Title: document.title, Text: document.body.innerText, Flaws: flaws, Alert: !!document.querySelector("[role=alert]")};
}`

// shownPage is what the browser shows.
type shownPage struct {
	t                *testing.T
	URL, Title, Text string
	Flaws            []string
	Alert            bool
}

// arrive performs an action that leads to a page of the dashboard, and checks what holds for all of them.
func (o *operator) arrive(what string, action chromedp.Action[chromedp.Void], want int) *shownPage {
	o.t.Helper()
	status := o.load(what, action)
	p := evaluate[shownPage](o.tab, inspectPage)
	p.t = o.t
	if at, _, _ := strings.Cut(p.URL, "?"); status != want || at != o.home || p.Alert && want == http.StatusOK {
		o.t.Fatalf("%s: status %d at %s, want %d without an error at %s:\n%s", what, status, p.URL, want, o.home, p.Text)
	}
	for _, flaw := range p.Flaws {
		o.t.Errorf("%s: %s", what, flaw)
	}
	return &p
}

func (p *shownPage) titled(title string) *shownPage {
	p.t.Helper()
	if want := title + " · ackafter"; p.Title != want {
		p.t.Errorf("the title is %q, want %q", p.Title, want)
	}
	return p
}

func (p *shownPage) shows(texts ...string) *shownPage {
	p.t.Helper()
	for _, text := range texts {
		if !strings.Contains(p.Text, text) {
			p.t.Errorf("%s does not show %q:\n%s", p.URL, text, p.Text)
		}
	}
	return p
}

func (p *shownPage) showsMarkup(fields ...string) {
	p.t.Helper()
	for _, field := range fields {
		p.shows(markup(field))
	}
}

func (p *shownPage) lacks(texts ...string) {
	p.t.Helper()
	for _, text := range texts {
		if strings.Contains(p.Text, text) {
			p.t.Errorf("%s shows %q:\n%s", p.URL, text, p.Text)
		}
	}
}
