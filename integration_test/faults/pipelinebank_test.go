package faults_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
)

// The kinds of gateways, by the number of the run.
var gateways = []string{"with keys", "without keys", "flaky"}

// bank is the outside world of the checkout pipeline: gateways that charge, and a mail server.
// It keeps books.
type bank struct {
	t   *testing.T
	url string

	mu       sync.Mutex
	calls    map[string]int    // by gateway
	charged  map[string]int    // by reference
	gateway  map[string]string // of a reference
	requests map[string]string // the first body of a reference
	mails    map[string]int
}

func newBank(t *testing.T) *bank {
	t.Helper()
	b := &bank{t: t, calls: map[string]int{}, charged: map[string]int{}, gateway: map[string]string{}, requests: map[string]string{}, mails: map[string]int{}}
	server := httptest.NewServer(b)
	t.Cleanup(server.Close)
	b.url = server.URL
	return b
}

func (b *bank) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // The process was killed while it sent.
	}
	reference, gateway := r.Header.Get("Idempotency-Key"), r.URL.Query().Get("gateway")
	if gateway == "" {
		b.mu.Lock()
		b.mails[reference]++
		b.mu.Unlock()
		return
	}
	status, answer := b.charge(gateway, reference, string(body))
	if !answer {
		<-r.Context().Done() // It has charged, and the client waits in vain.
		return
	}
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, `{"id":"ch-%s"}`, reference)
}

func (b *bank) charge(gateway, reference, body string) (status int, answer bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.calls[gateway]++
	b.gateway[reference] = gateway
	if first, ok := b.requests[reference]; ok && first != body {
		b.t.Errorf("another request for %s: %s, at first %s", reference, body, first)
	}
	b.requests[reference] = body
	before := b.charged[reference]
	turn := b.calls[gateway] % 3
	switch {
	case gateway == "flaky" && turn == 1:
		return http.StatusServiceUnavailable, true
	case gateway != "without keys" && before > 0:
	default:
		b.charged[reference]++
	}
	return http.StatusOK, gateway != "flaky" || turn != 2
}

// charges returns how often a reference was charged.
func (b *bank) charges(reference string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.charged[reference]
}

// check prints the books and checks them.
func (b *bank) check(runs int) {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	orders, charges := map[string]int{}, map[string]int{}
	for reference, n := range b.charged {
		orders[b.gateway[reference]]++
		charges[b.gateway[reference]] += n
		if n != 1 {
			b.t.Errorf("%s of gateway %q was charged %d times", reference, b.gateway[reference], n)
		}
	}
	if len(b.charged) != runs {
		b.t.Errorf("%d orders were charged, want %d", len(b.charged), runs)
	}
	for reference, n := range b.mails {
		if n > 1 {
			b.t.Errorf("%s was mailed %d times", reference, n)
		}
	}
	b.t.Logf("%-14s %6s %6s %8s", "gateway", "orders", "calls", "charges")
	for _, g := range gateways {
		b.t.Logf("%-14s %6d %6d %8d", g, orders[g], b.calls[g], charges[g])
	}
	b.t.Logf("%d mails for %d orders", len(b.mails), runs)
}
