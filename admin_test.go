package ackafter_test

import (
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox/inboxui"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// localDashboard starts an App and waits until it is ready. It returns its dashboard for LocalUser and the sign-in link from its log.
func (r *rig) localDashboard() (admin http.Handler, link string) {
	app := r.newApp()
	app.Webhook("stripe", stripe, book, nil)
	admin = app.Admin(r.db, ackafter.LocalUser, nil)
	r.start(app)
	r.eventually("the App is ready", func() bool { return strings.HasPrefix(r.get(admin, "/readyz"), "200 ") })
	return admin, regexp.MustCompile(`\?token=\w+`).FindString(r.logged())
}

func TestGuideToTheDashboard(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "docs/dashboard.md", "admin_test.go")
	r := newRig(t)
	app := r.newApp()
	app.Webhook("stripe", stripe, book, nil)
	db := r.db
	admin := http.NewServeMux()
	signedInUser := func(request *http.Request) string { return request.URL.Query().Get("user") }
	admin.Handle("/", app.Admin(db, signedInUser, &inboxui.Config{AllowActions: true}))
	r.start(app)
	r.eventually("the App is ready", func() bool { return strings.HasPrefix(r.get(admin, "/readyz"), "200 ") })
	r.wantStatus(r.get(admin, "/?user=operator"), http.StatusOK)
	r.wantStatus(r.get(admin, "/"), http.StatusForbidden)
}

func TestSignInLinkWorksOnlyOnThisMachine(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	admin, link := r.localDashboard()
	for _, tc := range []struct {
		url, peer, header string
		status            int
	}{
		{"http://localhost:8081/" + link, "127.0.0.1:4000", "", http.StatusSeeOther},
		{"http://[::1]:8081/" + link, "[::1]:4000", "", http.StatusSeeOther},
		{"http://localhost:8081/?token=", "127.0.0.1:4000", "", http.StatusForbidden},
		{"http://localhost:8081/" + link + "A", "127.0.0.1:4000", "", http.StatusForbidden},
		{"http://localhost:8081/" + link, "192.0.2.1:4000", "", http.StatusForbidden},
		{"http://shop.example/" + link, "127.0.0.1:4000", "", http.StatusForbidden},
		{"http://localhost:8081/" + link, "127.0.0.1:4000", "X-Forwarded-For", http.StatusForbidden},
		{"http://shop.example/livez?view=dead", "192.0.2.1:4000", "", http.StatusOK},
	} {
		request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, tc.url, nil)
		request.RemoteAddr = tc.peer
		request.Header.Set(tc.header, "192.0.2.1")
		response := serve(admin, request)
		if r.wantStatus(response, tc.status); strings.Contains(response, "<html") {
			t.Errorf("%+v: %.200s", tc, response)
		}
	}
}

// The proxy adds no header, like nginx's bare proxy_pass or kubectl port-forward.
func TestDashboardBehindALocalProxyNeedsTheLink(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	admin, link := r.localDashboard()
	service := httptest.NewServer(http.StripPrefix("/inbox", admin))
	defer service.Close()
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(p *httputil.ProxyRequest) { p.SetURL(must(url.Parse(service.URL))) }})
	defer proxy.Close()
	open := func(browser *http.Client, path string, want int) (address string) {
		t.Helper()
		response, err := browser.Do(must(http.NewRequestWithContext(t.Context(), http.MethodGet, proxy.URL+"/inbox/"+path, nil)))
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		page := string(must(io.ReadAll(response.Body)))
		if response.StatusCode != want || strings.Contains(page, strings.TrimPrefix(link, "?token=")) {
			t.Errorf("%s: %d %.200s", path, response.StatusCode, page)
		}
		return response.Request.URL.RequestURI()
	}
	operator, stranger := &http.Client{Jar: must(cookiejar.New(nil))}, &http.Client{Jar: must(cookiejar.New(nil))}
	if address := open(operator, link+"&view=failures", http.StatusOK); address != "/inbox/?view=failures" {
		t.Errorf("the link has led to %s", address)
	}
	open(operator, "", http.StatusOK)
	open(stranger, "", http.StatusForbidden)
	open(stranger, "readyz", http.StatusOK)
}
