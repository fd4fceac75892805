package inboxui_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/inbox/inboxui"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

func anyone(*http.Request) string { return "ann" }

func TestInvalidConfig(t *testing.T) {
	t.Parallel()
	s := newShop(t, openSQLite(t))
	for want, cfg := range map[string]*inboxui.Config{
		"User: must not be nil": nil, "Timeout = -1s": {User: anyone, Timeout: -time.Second}, "TrustedOrigins": {User: anyone, TrustedOrigins: []string{"admin.test"}},
	} {
		if _, err := inboxui.New((*inboxadmin.Admin)(s.admin), cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	if _, err := inboxui.New(nil, nil); err == nil {
		t.Error("a nil admin is accepted")
	}
}

func TestErrorPages(t *testing.T) {
	t.Parallel()
	s := newShop(t, openSQLite(t))
	v := s.open(t, inboxui.Config{AllowActions: true})
	v.get("").shows(http.StatusServiceUnavailable, "tables are missing", "ackafter migrate up")
	v.logged("inboxui: a request failed")
	noError(t, s.store.Migrate(t.Context()))
	for query, want := range map[string]string{
		"?period=7d": `"period" must be one of`, "?q=%zz": "malformed", "?view=search&q=%00": `"q" must be valid UTF-8`, "?view=search&q=%ff": `"q" must be valid UTF-8`,
		"?view=search&match=exact": `"match"`, "?view=key": `"key" is missing`, "?view=failures&state=all": `"state"`, "?view=messages&after=x": `"after"`,
		"?view=message&id=9223372036854775808": `"id"`, "?view=confirm&id=1": `"action"`, "?view=resolve&key=k": `"step"`,
	} {
		v.get(query).shows(http.StatusBadRequest, want)
	}
	v.get("?view=other").shows(http.StatusNotFound, "no such page")
	v.get("?view=message&id=7").shows(http.StatusNotFound, "no parked message 7")
	s.handle(t, event("1", "paid"))
	v.get("?view=resolve&consumer=billing&key=k&step=s").shows(http.StatusNotFound, "not open")
	v.get("?view=search&q="+strings.Repeat("x", 70_000)).shows(http.StatusRequestURITooLong, "longer than")
	v.send(http.MethodPost, "", nil).shows(http.StatusMethodNotAllowed)
	for _, query := range []string{"", "?view=other", "?view=style", "?view=icon"} {
		h := v.get(query).Header()
		if csp := h.Get("Content-Security-Policy"); !strings.HasPrefix(csp, "default-src 'none';") || strings.Contains(csp, "unsafe") || h.Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("%q: %v", query, h)
		}
	}
}

// A locked table stands in for a slow query.
func TestSlowDatabase(t *testing.T) {
	t.Parallel()
	s := newShop(t, openPostgres(t))
	tx, err := s.db.BeginTx(t.Context(), nil)
	noError(t, err)
	defer func() { noError(t, tx.Rollback()) }()
	_, err = tx.ExecContext(t.Context(), "lock table inbox_parked")
	noError(t, err)
	awaitBlocked := func(want int) {
		t.Helper()
		ticker := time.NewTicker(5 * time.Millisecond)
		defer ticker.Stop()
		for limit := time.Now().Add(30 * time.Second); ; <-ticker.C {
			var n int
			noError(t, tx.QueryRowContext(t.Context(), "select count(*) from pg_locks where relation = 'inbox_parked'::regclass and not granted").Scan(&n))
			if n == want {
				return
			} else if n > 2 || time.Now().After(limit) {
				t.Fatalf("%d statements are blocked, want %d", n, want)
			}
		}
	}

	// The timeout ends the statement on the server too.
	s.open(t, inboxui.Config{Timeout: 200 * time.Millisecond}).get("?view=failures").shows(http.StatusGatewayTimeout, "did not answer within 200ms")
	awaitBlocked(0)

	// Many requests take two connections, and release them when their users leave.
	dashboard, err := inboxui.New((*inboxadmin.Admin)(s.admin), &inboxui.Config{User: anyone, Timeout: time.Hour})
	noError(t, err)
	ctx, leave := context.WithCancel(t.Context())
	var requests sync.WaitGroup
	defer requests.Wait()
	defer leave()
	for range 6 {
		requests.Go(func() {
			dashboard.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, "/?view=failures", nil))
		})
	}
	awaitBlocked(2)
	if inUse := s.db.Stats().InUse; inUse != 3 {
		t.Errorf("%d connections are in use, want the lock's and two more", inUse)
	}
	leave()
	requests.Wait()
	awaitBlocked(0)
}

func TestCheckHost(t *testing.T) {
	t.Parallel()
	handler := inboxui.CheckHost(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), "inbox.test")
	for host, allowed := range map[string]bool{
		"localhost": true, "LOCALHOST:80": true, "127.0.0.1:8484": true, "[::1]:8484": true, "[::1]": true, "Inbox.test:443": true,
		"": false, "other.test": false, "localhost.other.test": false, "127.0.0.1.other.test:8484": false, "0.0.0.0:8484": false,
	} {
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		r.Host = host
		if handler.ServeHTTP(w, r); (w.Code == http.StatusOK) != allowed {
			t.Errorf("%q: status %d", host, w.Code)
		}
	}
}

func TestRoleThatOnlyReads(t *testing.T) {
	t.Parallel()
	schema := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres))
	newShop(t, stdlib.OpenDBFromPool(schema.Pool(t, nil))).fail(t, event("1", "paid"), errors.New("failed"))
	reader := schema.Pool(t, func(c *pgxpool.Config) { c.ConnConfig.RuntimeParams["role"] = "pg_read_all_data" })
	v := newShop(t, stdlib.OpenDBFromPool(reader)).open(t, inboxui.Config{AllowActions: true})
	v.get("").shows(ok, "Dead letters 1", "may not write all that a consumer must").lacks("grant ")
	v.get("?view=confirm&action=retry&id=1").submit().shows(http.StatusForbidden, "migrate grants ROLE --operator", "changed 0 messages").lacks("may have been applied")
}
