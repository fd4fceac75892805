package shop_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	cdplog "github.com/chromedp/cdproto/log"
	cdpnet "github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// browserPatience limits the start of the browser, and each action in it.
const browserPatience = time.Minute

// browser is a headless Chromium with one tab. Its users take turns.
type browser struct {
	ctx context.Context

	mu       sync.Mutex
	origins  []string // of the servers that it may open
	problems []string // since the last page was checked
}

func newBrowser(t *testing.T) *browser {
	t.Helper()
	options := []chromedp.ExecAllocatorOption{
		chromedp.ExecPath(testenv.Program(t, "chromium")), chromedp.UserDataDir(t.TempDir()),
		chromedp.Flag("no-sandbox", os.Getuid() == 0), // Chromium's sandbox refuses to run as root.
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
	}
	for _, name := range []string{
		"headless", "disable-gpu", "disable-quic", "no-first-run", "disable-background-networking", "disable-component-update",
		"disable-sync", "no-proxy-server", "disable-extensions", "disable-dev-shm-usage",
	} {
		options = append(options, chromedp.Flag(name, true))
	}
	// The test's context ends before the cleanup, and would kill the browser while it writes to its folder.
	allocator, release := chromedp.NewExecAllocator(context.WithoutCancel(t.Context()), options...)
	t.Cleanup(release)
	ctx, kill := chromedp.NewContext(allocator)
	t.Cleanup(func() {
		defer kill()
		closing, cancel := context.WithTimeout(ctx, browserPatience)
		defer cancel()
		if err := chromedp.Cancel(closing); err != nil {
			t.Errorf("close the browser: %v", err)
		}
	})
	b := &browser{ctx: ctx}
	// The browser lives as long as the context of the first call, which therefore cannot have a deadline.
	defer time.AfterFunc(browserPatience, release).Stop()
	if err := chromedp.Listen(ctx, b.observe); err != nil {
		t.Fatalf("start the browser: %v", err)
	}
	return b
}

// observe records the events that no page may cause.
func (b *browser) observe(event any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := event.(type) {
	case *page.EventJavascriptDialogOpening:
		b.problems = append(b.problems, "a dialog opened: "+e.Message)
	case *cdplog.EventEntryAdded:
		// Violations of the Content-Security-Policy arrive here. The cases below cover the network.
		if e.Entry.Source == "security" || e.Entry.Level == "error" && e.Entry.Source != "network" {
			b.problems = append(b.problems, "the console says: "+e.Entry.Text)
		}
	case *cdpnet.EventRequestWillBeSent:
		to := e.Request.URL
		if !strings.HasPrefix(to, "data:") && !slices.ContainsFunc(b.origins, func(o string) bool { return strings.HasPrefix(to, o+"/") }) {
			b.problems = append(b.problems, "a request to another server: "+to)
		}
	case *cdpnet.EventLoadingFailed:
		if !e.Canceled { // Leaving a page cancels the request for its icon.
			b.problems = append(b.problems, fmt.Sprintf("a request for a %s failed: %s %s", e.Type, e.ErrorText, e.BlockedReason))
		}
	case *cdpnet.EventResponseReceived:
		if e.Response.Status >= http.StatusBadRequest && e.Type != cdpnet.ResourceTypeDocument { // tab.load returns a document's status.
			b.problems = append(b.problems, fmt.Sprintf("status %d for %s", e.Response.Status, e.Response.URL))
		}
	}
}

// tab is the browser in the hands of one test.
type tab struct {
	*browser
	t *testing.T
}

// use returns the tab with a desktop's width and the light color scheme.
func (b *browser) use(t *testing.T) *tab {
	t.Helper()
	p := &tab{browser: b, t: t}
	p.resize(1280)
	p.prefer("light")
	return p
}

// serve starts a server on loopback that the browser may open, and returns its URL.
func (b *browser) serve(t *testing.T, h http.Handler) string {
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.origins = append(b.origins, server.URL)
	return server.URL
}

// inTab makes one call to the browser, and then fails the test for all that observe has recorded.
func inTab[T any](p *tab, what string, call func(ctx context.Context) (T, error)) T {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, browserPatience)
	defer cancel()
	result, err := call(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, problem := range p.problems {
		p.t.Errorf("%s: %s", what, problem)
	}
	p.problems = nil
	if err != nil {
		p.t.Fatalf("%s: %v", what, err)
	}
	return result
}

func (p *tab) do(what string, action chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	inTab(p, what, func(ctx context.Context) (chromedp.Void, error) { return chromedp.Run(ctx, action) })
}

// load performs an action that leads to another page, waits for that page and returns its status.
func (p *tab) load(what string, action chromedp.Action[chromedp.Void]) int {
	p.t.Helper()
	response := inTab(p, what, func(ctx context.Context) (*cdpnet.Response, error) { return chromedp.RunResponse(ctx, action) })
	if response == nil {
		p.t.Fatalf("%s: no server answered", what)
	}
	return int(response.Status)
}

// evaluate calls a JavaScript function in the page. The page's Content-Security-Policy does not apply to it.
func evaluate[T any](p *tab, function string, args ...string) T {
	p.t.Helper()
	return inTab(p, fmt.Sprintf("read the page %q", args), func(ctx context.Context) (result T, err error) {
		list, err := json.Marshal(append([]string{}, args...))
		if err != nil {
			return result, err
		}
		return chromedp.Run(ctx, chromedp.Evaluate[T](fmt.Sprintf("(%s)(...%s)", function, list), chromedp.EvalAwaitPromise))
	})
}

// mouseOn scrolls to the first element that matches selector and contains text, and returns a click on it.
func (p *tab) mouseOn(selector, text string) chromedp.Action[chromedp.Void] {
	p.t.Helper()
	at := evaluate[[2]float64](p, `async (selector, text) => {
		const e = [...document.querySelectorAll(selector)].find(e => e.innerText.includes(text));
		if (!e) throw new Error("no such element in " + location + "\n" + document.body.innerText);
		e.scrollIntoView({block: "center"});
		await new Promise(requestAnimationFrame); // Chromium drops input until a page is drawn.
		const box = e.getClientRects()[0];
		return [box.x + box.width / 2, box.y + box.height / 2];
	}`, selector, text)
	return chromedp.MouseClickXY(at[0], at[1])
}

// fill clicks a field and types text. Each key takes several calls, so it pastes a long text instead.
func (p *tab) fill(selector, text string) {
	p.t.Helper()
	p.do("click "+selector, p.mouseOn(selector, ""))
	if len(text) < 20 {
		p.do("type into "+selector, chromedp.KeyEvent(text))
		return
	}
	inTab(p, "paste into "+selector, func(ctx context.Context) (any, error) {
		return chromedp.Call(ctx, input.InsertText, input.InsertTextParams{Text: text})
	})
}

func (p *tab) resize(width int64) {
	p.t.Helper()
	p.do("resize the window", chromedp.EmulateViewport(width, 800))
}

// prefer sets the user's color scheme: light or dark.
func (p *tab) prefer(scheme string) {
	p.t.Helper()
	inTab(p, "set the color scheme", func(ctx context.Context) (any, error) {
		return chromedp.Call(ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
		})
	})
}
