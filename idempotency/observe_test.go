package idempotency_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
)

// metrics notes what a hook of a consumer is told.
type metrics struct {
	mu   sync.Mutex
	seen []string
}

func (m *metrics) note(format string, args ...any) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.seen = append(m.seen, fmt.Sprintf(format, args...))
}

func (m *metrics) OnOutcome(_ context.Context, e inbox.OutcomeEvent) {
	m.note("%s %s of %s from %s, id %s, attempt %d", e.Outcome, e.Reason, e.Tenant, e.Message.Source, e.Message.ID, e.Attempt)
}

func (m *metrics) OnRetry(_ context.Context, e inbox.RetryEvent) {
	m.note("retry of %s, counted %v: %v", e.Tenant, e.Counted, e.Err)
}

// Logs and hooks tell of requests as they do of messages, and never of bodies.
func TestObserved(t *testing.T) {
	t.Parallel()
	seen := &metrics{}
	s := newShop(t, &idempotency.Config{
		Hooks:  []inbox.Hook{seen},
		Tenant: func(r *http.Request) (string, error) { return r.Header.Get("Account"), nil },
	}, nil)
	status := 503
	s.handle = func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		fmt.Fprint(w, "secret-answer")
	}
	send := func(id, body string) {
		s.send("POST", "/payments", body, "Idempotency-Key", "key-1", "Account", "acme", "X-Request-Id", id)
	}
	send("r0", `{"card":"secret-card"}`)
	status = 201
	send("r1", `{"card":"secret-card"}`)
	send("r2", `{"card":"secret-card"}`)
	send("r3", `{"card":"secret-other"}`)
	if want := []string{
		"retry of acme, counted true: the handler responded with 503",
		"first_attempt  of acme from http:payments, id r1, attempt 1",
		"replay  of acme from http:payments, id r2, attempt 0",
		"conflict  of acme from http:payments, id r3, attempt 0",
	}; !slices.Equal(seen.seen, want) {
		t.Errorf("hooks were told\n%s\nwant\n%s", strings.Join(seen.seen, "\n"), strings.Join(want, "\n"))
	}
	lines := strings.Split(strings.TrimSpace(s.log.String()), "\n")
	if len(lines) != 4 || strings.Contains(s.log.String(), "secret") {
		t.Fatalf("log:\n%s", s.log)
	}
	for i, outcome := range []string{`"idempotency: request rolled back"`, `"outcome":"first_attempt"`, `"outcome":"replay"`, `"outcome":"conflict"`} {
		for _, part := range []string{outcome, `"idempotency_key":"key-1"`, `"tenant":"acme"`, fmt.Sprintf(`"request_id":"r%d"`, i)} {
			if !strings.Contains(lines[i], part) {
				t.Errorf("line %d has no %s: %s", i, part, lines[i])
			}
		}
	}
	if !strings.Contains(lines[2], `"first_request_id":"r1"`) {
		t.Errorf("the replay does not name the first request: %s", lines[2])
	}
}
