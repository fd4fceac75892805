package idempotency

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/internal/retry"
)

const (
	defaultMaxAttempts   = 6
	defaultBackoff       = 500 * time.Millisecond
	defaultMaxBackoff    = 30 * time.Second
	defaultMaxRetryAfter = time.Minute
	defaultMaxBody       = 1 << 20
	defaultBudget        = 0.2
)

// ErrBody says that a request failed and was not sent again, because its body cannot be read
// again: it is longer than Transport.MaxBody and has no http.Request.GetBody.
var ErrBody = errors.New("one attempt only: the body cannot be sent again (set Request.GetBody, or raise Transport.MaxBody)")

// Transport is an http.RoundTripper that sends a request until it has an answer that counts,
// with one Idempotency-Key over all attempts. The zero value is ready for use. It may be used
// concurrently, and must not be copied or changed after the first use.
//
//	client := &http.Client{Transport: &idempotency.Transport{}}
//
// Every request that is sent with it is a logical call of its own and gets a random key, unless
// it has one: in its header, or by WithKey. A call that is to survive a restart of the process
// needs one that is made of its data, see KeyOf. GET, HEAD, OPTIONS and TRACE requests get none.
//
// The Transport retries when no response came, and after 408, 425, 429 and 5xx (not 501 and 505). It
// retries a 409 that has Retry-After, and one without if an earlier request with the key may be in
// progress: the request was sent before, or the caller chose the key. The header Stripe-Should-Retry
// overrides these rules. A stored response (HeaderReplayed) is final, and so is a 409 with CodeConflict or
// CodeExists. After the last attempt, its response or error is returned.
//
// The Transport reads a response of up to 1 MiB before it returns it, and retries if it breaks off. A
// stream is returned unread: at once if its media type says so (text/event-stream,
// application/x-ndjson), otherwise when a response of unknown length is unfinished after 500 ms. If
// reading a returned body fails, repeat the call with the same key: see WithKey.
//
// Only servers that honour the key may be called like this: others carry out every attempt. The
// Timeout of an http.Client is for all attempts together; see Do for another way.
type Transport struct {
	// Base sends each attempt. Nil: http.DefaultTransport.
	Base http.RoundTripper

	// Header is the name of the header with the key. Default Idempotency-Key.
	Header string

	// QuoteKey sends the key as a quoted string (RFC 8941), as the IETF draft specifies. Keys must
	// then be printable ASCII. Default false: the key is sent bare, as Stripe expects.
	QuoteKey bool

	// MaxAttempts is how often a request is sent. Default 6; 1: once. Negative: no limit but
	// the request's context.
	MaxAttempts int

	// Backoff is the longest time before the second attempt; it doubles with each further one.
	// The actual time is random, anything up to it, so that clients that failed together do
	// not come back together. Default 500 ms. Negative: none.
	Backoff time.Duration

	// MaxBackoff caps it. Default 30 s, or Backoff if that is more. Negative: no cap.
	MaxBackoff time.Duration

	// MaxRetryAfter is the longest Retry-After that is waited for; an answer that asks for more is
	// returned at once, and so is one whose time is after the deadline of the request's context.
	// Default 1 minute. Negative: none is waited for.
	MaxRetryAfter time.Duration

	// MaxBody is how much of a body is kept in memory that could not be read again otherwise.
	// A longer one is sent once, see ErrBody. Bodies with a Request.GetBody, as http.NewRequest
	// sets it for buffers and strings, and files are read again and need none. Default 1 MiB.
	// Negative: none is kept.
	MaxBody int64

	// Budget is how many further attempts there may be for each request, on average over all
	// requests of this Transport, beyond the first ten: when everything fails, a server needs
	// less traffic and not a multiple of it. Default 0.2. Negative: no limit.
	Budget float64

	// Logger gets a line for every further attempt. Nil: slog.Default().
	Logger *slog.Logger

	budget budget
	shared *budget // of Do; nil: budget
}

// withDefaults returns what the fields mean.
func (t *Transport) withDefaults() *Transport {
	d := &Transport{
		Base: t.Base, Logger: t.Logger, QuoteKey: t.QuoteKey, shared: t.shared,
		Header:        cmp.Or(t.Header, HeaderKey),
		MaxAttempts:   cmp.Or(t.MaxAttempts, defaultMaxAttempts),
		Backoff:       number(t.Backoff, defaultBackoff),
		MaxRetryAfter: number(t.MaxRetryAfter, defaultMaxRetryAfter),
		MaxBody:       number(t.MaxBody, int64(defaultMaxBody)),
		Budget:        cmp.Or(t.Budget, defaultBudget),
	}
	d.MaxBackoff = cmp.Or(t.MaxBackoff, max(defaultMaxBackoff, d.Backoff))
	if d.Base == nil {
		d.Base = http.DefaultTransport
	}
	if d.Logger == nil {
		d.Logger = slog.Default()
	}
	if d.shared == nil {
		d.shared = &t.budget
	}
	return d
}

// RoundTrip implements http.RoundTripper. Its errors are those of Base, or that of the request's
// context; with ErrBody (wrapped) the request was sent once.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	d := t.withDefaults()
	if !isToken(d.Header) {
		closeBody(r)
		return nil, configError("Header", d.Header, "is not the name of a header")
	}
	key, fresh, err := d.key(r)
	if err != nil {
		closeBody(r)
		return nil, err
	}
	// net/http itself resends a request with a key when a reused connection breaks, so count its sends.
	var sends atomic.Int32
	ctx := httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{WroteHeaders: func() { sends.Add(1) }})
	body, err := newReplay(r, d.MaxBody)
	if err != nil {
		return nil, fmt.Errorf("idempotency: read the request's body: %w", err)
	}
	defer body.end()
	d.shared.request(d.Budget)
	for attempt := 1; ; attempt++ {
		one, err := body.request(r)
		if err != nil {
			return nil, fmt.Errorf("idempotency: read the request's body again: %w", err)
		}
		one.Header.Del(d.Header)
		if key != "" {
			one.Header.Set(d.Header, key)
		}
		answer, err := d.Base.RoundTrip(one.WithContext(ctx))
		if err == nil && key != "" {
			answer, err = readAhead(answer)
		}
		if answer != nil && answer.Request == nil {
			answer.Request = one // A redirect finds the key there.
		}
		repeated := key != "" && (!fresh || attempt > 1 || sends.Load() > 1)
		wait, again := d.next(r.Context(), attempt, answer)
		switch {
		case !again || !isRetryable(answer, err, repeated):
			return answer, err
		case !body.again():
			return nil, onlyOnce(answer, err)
		case d.Budget > 0 && !d.shared.retry():
			return answer, err
		}
		d.tell(r, key, attempt, wait, answer, err)
		drain(answer)
		if !retry.Sleep(r.Context(), wait) {
			return nil, fmt.Errorf("idempotency: gave up after %d attempts: %w", attempt, r.Context().Err())
		}
	}
}

// CloseIdleConnections is what http.Client.CloseIdleConnections calls: it does that of Base.
func (t *Transport) CloseIdleConnections() {
	if base, ok := t.withDefaults().Base.(interface{ CloseIdleConnections() }); ok {
		base.CloseIdleConnections()
	}
}

// onlyOnce is the error of a request that would have to be sent again and cannot.
func onlyOnce(answer *http.Response, err error) error {
	if err == nil {
		err = fmt.Errorf("the server responded %s", answer.Status)
		drain(answer)
	}
	return fmt.Errorf("idempotency: %w: %w", ErrBody, err)
}

// next returns the delay before another attempt, and whether the limits allow one.
func (t *Transport) next(ctx context.Context, attempt int, answer *http.Response) (time.Duration, bool) {
	if ctx.Err() != nil || attempt == t.MaxAttempts {
		return 0, false
	}
	wait := jitter(t.Backoff, t.MaxBackoff, attempt)
	if answer != nil {
		if after, ok := retryAfter(answer.Header, time.Now()); ok {
			if after > t.MaxRetryAfter && t.MaxRetryAfter > 0 {
				return 0, false
			}
			if t.MaxRetryAfter > 0 {
				wait += after
			}
		}
	}
	if end, ok := ctx.Deadline(); ok && time.Until(end) <= wait {
		return 0, false // The answer that there is says more than the end of the context would.
	}
	return wait, true
}

// jitter is a random time up to base, doubled with every attempt and capped at most.
func jitter(base, most time.Duration, attempt int) time.Duration {
	step := base
	for range attempt - 1 {
		if step > most/2 && most > 0 || step > time.Duration(1)<<61 {
			break
		}
		step *= 2
	}
	if most > 0 {
		step = min(step, most)
	}
	return rand.N(step + 1) //nolint:gosec // G404: jitter needs no secret.
}

// retryAfter reads that header, a number of seconds or a time by the server's clock.
func retryAfter(h http.Header, now time.Time) (time.Duration, bool) {
	value := h.Get("Retry-After")
	if seconds, err := strconv.ParseUint(value, 10, 64); !errors.Is(err, strconv.ErrSyntax) {
		const most = 1 << 30 // A Duration holds no more than nine times that.
		return time.Duration(min(seconds, most)) * time.Second, true
	}
	at, err := http.ParseTime(value)
	if err != nil {
		return 0, false
	}
	if date, err := http.ParseTime(h.Get("Date")); err == nil {
		now = date
	}
	return max(at.Sub(now), 0), true
}

// key returns the header value with the key of a request; "" if it needs none. fresh says that the
// key was drawn for this call.
func (t *Transport) key(r *http.Request) (key string, fresh bool, err error) {
	key, rule := readKey(r.Header, t.Header)
	if from := r.Response; from != nil && from.Request != nil {
		// A redirect. The http.Client has copied the headers of the first request, whatever
		// host that was for. What counts is the key that the last one was sent with.
		key, rule = readKey(from.Request.Header, t.Header)
		if key != "" && !isSameHost(from.Request, r) {
			key = KeyOf(key, r.URL.Host)
			if !isGuarded(r.Method) {
				key = ""
			}
		}
	} else if key == "" && rule == "" && isGuarded(r.Method) {
		key, _ = r.Context().Value(contextKey{}).(string)
	}
	switch {
	case rule != "":
		return "", false, fmt.Errorf("idempotency: the header %s of the request %s", t.Header, rule)
	case key == "" && isGuarded(r.Method):
		key, fresh = NewKey(), true
	}
	if key != "" && t.QuoteKey {
		if !isPrintable(key) {
			return "", false, errors.New("idempotency: the key has characters other than printable ASCII, which QuoteKey cannot send")
		}
		key = strconv.Quote(key) // For printable ASCII, Go and RFC 8941 escape the same two characters.
	}
	return key, fresh, nil
}

// isSameHost tells whether what one host may know may go with the next request, too.
func isSameHost(from, to *http.Request) bool {
	return from.URL.Host == to.URL.Host && (from.URL.Scheme == to.URL.Scheme || to.URL.Scheme == "https")
}

func (t *Transport) tell(r *http.Request, key string, attempt int, wait time.Duration, answer *http.Response, err error) {
	attrs := []slog.Attr{
		slog.String("method", r.Method), slog.String("host", r.URL.Host), slog.String("idempotency_key", key),
		slog.Int("attempt", attempt), slog.Duration("retry_in", wait),
	}
	if err != nil {
		attrs = append(attrs, slog.Any("error", err))
	} else {
		attrs = append(attrs, slog.Int("status", answer.StatusCode))
	}
	t.Logger.LogAttrs(r.Context(), slog.LevelInfo, "idempotency: attempt failed", attrs...)
}

// drain reads what is left of an answer, so that its connection can be used again.
func drain(answer *http.Response) {
	if answer != nil {
		_, _ = io.CopyN(io.Discard, answer.Body, 64<<10) // A longer one costs the connection.
		_ = answer.Body.Close()
	}
}

// sender is a RoundTripper made of an http.Client.
type sender func(*http.Request) (*http.Response, error)

// RoundTrip implements http.RoundTripper.
func (s sender) RoundTrip(r *http.Request) (*http.Response, error) { return s(r) }

// budgetOfDo is that of all calls of Do.
var budgetOfDo budget

// Do sends r with client under key, as a Transport with defaults would. It is for clients that
// have none: the client's Timeout is then for each attempt, and the deadline of r's context for all
// of them. An empty key: that of r, or a random one. A nil client has a Timeout of 30 s.
func Do(client *http.Client, key string, r *http.Request) (*http.Response, error) {
	if client == nil {
		client = &http.Client{Timeout: 30 * time.Second}
	}
	if key != "" {
		r = r.Clone(r.Context())
		r.Header.Set(HeaderKey, key)
	}
	if _, ok := client.Transport.(*Transport); ok {
		return client.Do(r) //nolint:gosec // G704: where to is the caller's business.
	}
	one := *client
	one.Transport = &Transport{Base: client.Transport, MaxAttempts: 1, MaxBody: -1} // It sees redirects.
	return (&Transport{Base: sender(one.Do), shared: &budgetOfDo}).RoundTrip(r)
}
