package idempotency_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter/idempotency"
)

func problemWithCode(status int, code string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"code":%q}`, code)
	}
}

func TestTransportFollowsTheListOfCodes(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	rows := regexp.MustCompile("(?m)^\\| `(\\w+)` \\|\\D*(\\d{3}).*\\| (.*) \\|$").FindAllStringSubmatch(string(page), -1)
	if want := strings.Count(string(page), "\n| `"); len(rows) != want || want == 0 {
		t.Fatalf("%d of %d rows were read", len(rows), want)
	}
	configured := map[string][]int{"idempotency_key_reused": {400, 422, 429}, "request_in_progress": {202}}
	for _, row := range rows {
		code, retries := row[1], row[3] == "retry with the same key"
		listed, _ := strconv.Atoi(row[2])
		for _, first := range append(configured[code], listed) {
			server := newFlaky(t, problemWithCode(first, code), status(201))
			got, err := post(t, newClient(t, &idempotency.Transport{}), server.URL, nil)
			if err != nil || (got == 201) != retries {
				t.Errorf("%d %s: the call ended with %d, %v, but the client should %s", first, code, got, err, row[3])
			}
		}
	}
}

func TestUploadThatTimesOutIsRetried(t *testing.T) {
	t.Parallel()
	s := newShop(t, nil, nil)
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if requests.Add(1) == 1 {
			_ = http.NewResponseController(w).SetReadDeadline(time.Now()) // The server's ReadTimeout.
		}
		s.front.ServeHTTP(w, r)
	}))
	defer server.Close()
	stalled, upload := io.Pipe()
	defer upload.Close()
	r, err := http.NewRequestWithContext(t.Context(), "POST", server.URL, strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	r.ContentLength = -1
	bodies := []io.ReadCloser{stalled, io.NopCloser(strings.NewReader("{}"))}
	r.GetBody = func() (body io.ReadCloser, _ error) {
		body, bodies = bodies[0], bodies[1:]
		return body, nil
	}
	if got, err := do(newClient(t, &idempotency.Transport{}), r); err != nil || got != 201 {
		t.Errorf("status %d, %v", got, err)
	}
	s.want(1, 1)
}
