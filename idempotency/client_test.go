package idempotency_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/idempotency"
)

// pipeListener connects a client and a server in memory, so that both work in a synctest bubble.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

func (l *pipeListener) Close() error {
	close(l.closed)
	return nil
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

const shopURL = "http://shop.example/payments"

// guideClient returns the client of NewClient, connected to handler.
func guideClient(t *testing.T, handler http.Handler) *http.Client {
	t.Helper()
	l := &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
	server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Hour}
	go func() { _ = server.Serve(l) }()
	client := idempotency.NewClient(&http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		l.conns <- far
		return near, nil
	}})
	client.Transport.(*idempotency.Transport).Logger = quiet
	t.Cleanup(func() {
		client.CloseIdleConnections()
		_ = server.Close()
	})
	return client
}

// hang keeps the connection open and sends nothing more.
func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// hangAfter sends the beginning of a response, and then hangs.
func hangAfter(code int, headers ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		status(code, headers...)(w, r)
		_, _ = io.WriteString(w, "{")
		_ = http.NewResponseController(w).Flush()
		hang(w, r)
	}
}

func TestClientOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		end := time.Now().Add(time.Second)
		client := guideClient(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if time.Now().Before(end) {
				w.WriteHeader(http.StatusBadGateway)
			}
		}))
		var calls sync.WaitGroup
		for range 60 {
			calls.Go(func() {
				if got, err := post(t, client, shopURL, nil); got != http.StatusOK {
					t.Errorf("status %d, %v", got, err)
				}
			})
		}
		calls.Wait()
	})
}

func TestClientRetriesAResponseThatNeverComes(t *testing.T) {
	t.Parallel()
	for name, first := range map[string]http.HandlerFunc{
		"no header":         hang,
		"half a body":       hangAfter(201, "Content-Length", "2"),
		"half chunked JSON": hangAfter(201, "Content-Type", "application/json"),
		"half an error":     hangAfter(503, "Content-Type", "text/html"),
	} {
		synctest.Test(t, func(t *testing.T) {
			server := &flaky{answers: []http.HandlerFunc{first, status(200)}}
			start := time.Now()
			got, err := post(t, guideClient(t, server), shopURL, strings.NewReader("{}"))
			keys, _ := server.seen()
			if got != 200 || len(keys) != 2 || keys[0] != keys[1] || time.Since(start) > 11*time.Second {
				t.Errorf("%s: status %d, %v after %v, keys %q", name, got, err, time.Since(start), keys)
			}
		})
	}
}

// slowly yields one byte every five seconds, for a minute.
type slowly struct{ sent int }

func (s *slowly) Read(p []byte) (int, error) {
	if s.sent++; s.sent > 12 {
		return 0, io.EOF
	}
	<-time.After(5 * time.Second)
	return copy(p, "1"), nil
}

// The timeout guesses that a response is lost. These calls are only slow.
func TestClientCompletesSlowCalls(t *testing.T) {
	t.Parallel()
	after := func(wait time.Duration, contentType string, flush bool) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", contentType)
			for range 3 {
				if flush {
					_ = http.NewResponseController(w).Flush()
				}
				select {
				case <-time.After(wait):
					_, _ = io.WriteString(w, "1")
				case <-r.Context().Done():
				}
			}
		}
	}
	for name, row := range map[string]struct {
		handler    http.HandlerFunc
		slowUpload bool
		attempts   int
	}{
		"handler that starts again": {after(11*time.Second, "text/plain", false), false, 3},
		"upload":                    {after(time.Second, "text/plain", false), true, 1},
		"download":                  {after(8*time.Second, "application/json", true), false, 1},
		"quiet stream":              {after(time.Hour, "text/event-stream", true), false, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := &flaky{answers: []http.HandlerFunc{row.handler}}
			r, _ := http.NewRequestWithContext(t.Context(), "POST", shopURL, strings.NewReader("111111111111"))
			if row.slowUpload {
				r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(&slowly{}), nil }
			}
			response, err := guideClient(t, server).Do(r)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			defer response.Body.Close()
			body, err := io.ReadAll(response.Body)
			if keys, _ := server.seen(); string(body) != "111" || err != nil || len(keys) != row.attempts {
				t.Errorf("%s: %q, %v after %d attempts", name, body, err, len(keys))
			}
		})
	}
}

func TestRetryKey(t *testing.T) {
	t.Parallel()
	type script = []http.HandlerFunc
	elsewhere := status(307, "Location", "http://other.example/payments")
	for name, row := range map[string]struct {
		method   string
		script   script
		deadline time.Duration
		unknown  bool
	}{
		"success":                 {"POST", script{cut, status(201)}, time.Hour, false},
		"refusal":                 {"POST", script{cut, status(402)}, time.Hour, false},
		"stored failure":          {"POST", script{cut, status(500, "Idempotent-Replayed", "true")}, time.Hour, false},
		"first attempt gets 401":  {"POST", script{status(401)}, time.Hour, false},
		"GET":                     {"GET", script{cut}, time.Hour, false},
		"retry gets 401":          {"POST", script{cut, status(401)}, time.Hour, true},
		"connections break":       {"POST", script{cut}, time.Hour, true},
		"attempts time out":       {"POST", script{hang}, time.Hour, true},
		"caller's deadline":       {"POST", script{hang}, time.Second, true},
		"gateway timeouts":        {"POST", script{status(504)}, time.Hour, true},
		"still in progress":       {"POST", script{problemWithCode(202, "request_in_progress")}, time.Hour, true},
		"failure after redirects": {"POST", script{elsewhere, cut}, time.Hour, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := &flaky{answers: row.script}
			client := guideClient(t, server)
			client.Transport.(*idempotency.Transport).QuoteKey = true
			call := func(ctx context.Context) (string, bool) {
				ctx, cancel := context.WithTimeout(ctx, row.deadline)
				defer cancel()
				r, _ := http.NewRequestWithContext(ctx, row.method, shopURL, nil)
				response, err := client.Do(r)
				if err == nil {
					defer response.Body.Close()
				}
				return idempotency.RetryKey(response, err)
			}
			key, unknown := call(t.Context())
			if unknown != row.unknown || (key != "") != unknown {
				t.Errorf("%s: RetryKey = %q, %v", name, key, unknown)
			}
			if first, _ := server.seen(); unknown {
				call(idempotency.WithKey(t.Context(), key))
				if second, _ := server.seen(); !slices.Equal(first[:1], second[:1]) {
					t.Errorf("%s: the call had the key %s, and its repetition %s", name, first[0], second[0])
				}
			}
		})
	}
}

// The caller's token has expired before it repeats a call.
func TestRetryKeyOfARejectedRepetition(t *testing.T) {
	t.Parallel()
	server := newFlaky(t, status(http.StatusUnauthorized))
	r, _ := http.NewRequestWithContext(t.Context(), "POST", server.URL, nil)
	response, err := idempotency.Do(server.Client(), "k", r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if key, unknown := idempotency.RetryKey(response, nil); key != "k" || !unknown {
		t.Errorf("RetryKey = %q, %v", key, unknown)
	}
}

func TestErrorsKeepTheirCause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		client := guideClient(t, http.HandlerFunc(hang))
		for ctx, isCallersDeadline := range map[context.Context]bool{ctx: true, t.Context(): false} {
			r, _ := http.NewRequestWithContext(ctx, "POST", shopURL, nil)
			_, err := do(client, r)
			var timeout net.Error
			if !errors.As(err, &timeout) || !timeout.Timeout() || errors.Is(err, context.DeadlineExceeded) != isCallersDeadline {
				t.Errorf("caller's deadline %v: %v", isCallersDeadline, err)
			}
		}
	})
}
