package idempotency_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/fingerprint"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
)

func (s *shop) payAt(target, body string) reply {
	s.t.Helper()
	return s.send("POST", target, body, "Idempotency-Key", "k")
}

func wantReplay(t *testing.T, r reply, body string) {
	t.Helper()
	if r.StatusCode != http.StatusCreated || r.body != body || r.Header.Get(idempotency.HeaderReplayed) != "true" {
		t.Errorf("response %d %q, want a replay of %q", r.StatusCode, r.body, body)
	}
}

func TestQueryCountsLikeTheBody(t *testing.T) {
	t.Parallel()
	inModes(t, func(t *testing.T, mode idempotency.Mode) {
		s := newShop(t, &idempotency.Config{Mode: mode}, nil)
		for i, row := range []struct {
			first, second string
			same          bool
		}{
			{"?a=1&b=2", "?a=1&b=2", true},
			{"?a=1&b=2", "?b=2&a=1", true},
			{"?note=a+b%2Fc", "?note=a%20b/c&", true},
			{"?a=1&b=0&a=2", "?b=0&a=1&a=2", true},
			{"", "?", true},
			{"?&", "", true},
			{"?a=%zz;b", "?a=%zz;b", true},
			{"?amount=100", "?amount=200", false},
			{"?amount=100", "", false},
			{"", "?amount=100", false},
			{"?a=1&a=2", "?a=2&a=1", false},
			{"?a=1%26b%3D2", "?a=1&b=2", false},
			{"?a=1;b=2", "?a=1;b=3", false},
		} {
			path := "/" + strings.Repeat("p", i)
			first := s.payAt(path+row.first, "{}")
			if second := s.payAt(path+row.second, "{}"); row.same {
				wantReplay(t, second, first.body)
			} else if detail := wantProblem(t, second, 409, "idempotency_key_reused"); !strings.Contains(detail, "query") {
				t.Errorf("%q, then %q: %s", row.first, row.second, detail)
			}
			wantReplay(t, s.payAt(path+row.first, "{}"), first.body)
			s.want(i+1, i+1)
		}
	})
}

func TestSameQueryOtherBody(t *testing.T) {
	t.Parallel()
	inModes(t, func(t *testing.T, mode idempotency.Mode) {
		s := newShop(t, &idempotency.Config{Mode: mode}, nil)
		s.payAt("/payments?a=1&b=2", `{"amount":1}`)
		for query, want := range map[string]string{"a=1&b=2": "changed: amount", "b=2&a=1": "changed: amount", "a=2": "The query or the body differs"} {
			if detail := wantProblem(t, s.payAt("/payments?"+query, `{"amount":2}`), 409, "idempotency_key_reused"); !strings.Contains(detail, want) {
				t.Errorf("?%s: %s", query, detail)
			}
		}
		s.want(1, 1)
	})
}

// The request has one row, whose key lacks the query. The row is a stored format.
func TestStoredRequestWithAQuery(t *testing.T) {
	t.Parallel()
	s := newShop(t, nil, nil)
	s.payAt("/payments?b=2&a=1", "{}")
	if _, err := s.store.Lookup(t.Context(), releasedClaim(t, "b=2&a=1").Key); !errors.Is(err, inbox.ErrNotFound) {
		t.Errorf("a row with the query in its key: %v", err)
	}
	row, err := s.store.Lookup(t.Context(), inbox.Key{Consumer: "payments", MessageKey: "k|POST|/payments"})
	if err != nil {
		t.Fatal(err)
	}
	const wantFingerprint, wantField = "a1a1aa9e99ce36e82db98ffd74d19b1e44802f76be721c94b79c76b7a5f6b16e", `"request_body_fingerprint":"AU10RAwyxPrVwo67bPQHp9NDP7166Qz/ZjVNk1OyALW3"`
	if got := fmt.Sprintf("%x", row.Fingerprint); got != wantFingerprint || !strings.Contains(string(row.Result), wantField) {
		t.Errorf("fingerprint %s, result %s", got, row.Result)
	}
}

// A refused request leaves the key free for a corrected query, and a decision is stored.
func TestQueryAfterRollback(t *testing.T) {
	t.Parallel()
	inModes(t, func(t *testing.T, mode idempotency.Mode) {
		s := newShop(t, &idempotency.Config{Mode: mode}, func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(map[string]int{"x": 400, "1": 402}[r.URL.Query().Get("amount")])
		})
		for _, row := range []struct {
			query string
			want  int
		}{{"amount=x&a=1", 400}, {"amount=1&a=1", 402}, {"amount=1&a=1", 402}, {"a=1&amount=1", 402}} {
			if got := s.payAt("/payments?"+row.query, "{}").StatusCode; got != row.want {
				t.Errorf("%s: %d, want %d", row.query, got, row.want)
			}
		}
		s.want(2, 0)
	})
}

// releasedClaim is the claim that the first release makes for POST /payments?query with the body {}.
func releasedClaim(t *testing.T, query string) driver.Claim {
	t.Helper()
	sum, err := fingerprint.JSON()(&broker.Message{Body: []byte("{}")})
	if err != nil {
		t.Fatal(err)
	}
	claim, err := driver.NewClaim("payments", "k|POST|/payments|"+query, inbox.WithFingerprint(sum))
	if err != nil {
		t.Fatal(err)
	}
	return claim
}

// answerAsReleased stores body as the first release would.
func (s *shop) answerAsReleased(query, body string) {
	s.t.Helper()
	ctx := s.t.Context()
	batch, err := s.store.Begin(ctx, []driver.Claim{releasedClaim(s.t, query)}, driver.BeginOptions{LockTimeout: time.Minute})
	if err != nil {
		s.t.Fatal(err)
	}
	defer batch.Abort()
	entry := batch.Entries()[0]
	if entry.Claimed() {
		if err = batch.Finish(ctx, 0, true, []byte(`{"status":201,"body":"`+body+`"}`)); err == nil {
			err = batch.Commit(ctx)
		}
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

func TestQueryRowsOfTheFirstRelease(t *testing.T) {
	t.Parallel()
	inModes(t, func(t *testing.T, mode idempotency.Mode) {
		s := newShop(t, &idempotency.Config{Mode: mode}, nil)
		s.payAt("/payments", "{}")
		s.answerAsReleased("b=2&a=1", "old 1")
		s.answerAsReleased("b=3", "old 2")
		wantReplay(t, s.payAt("/payments", "{}"), "charge 1")
		wantReplay(t, s.payAt("/payments?b=2&a=1", "{}"), "old 1")
		wantReplay(t, s.payAt("/payments?b=3", "{}"), "old 2")
		wantProblem(t, s.payAt("/payments?b=3", `{"amount":2}`), 409, "idempotency_key_reused")
		s.want(1, 1)
	})
}

func TestRequestKeyWithQuery(t *testing.T) {
	t.Parallel()
	s := newShop(t, &idempotency.Config{Mode: idempotency.Leased}, func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, idempotency.RequestKey(r.Context()), http.StatusBadGateway)
	})
	want := func(query, keyQuery string) {
		t.Helper()
		if got := s.payAt("/payments?"+query, "{}").body; got != idempotency.KeyOf("", "payments", "k|POST|/payments|"+keyQuery)+"\n" {
			t.Errorf("?%s: RequestKey is not that of ?%s", query, keyQuery)
		}
	}
	want("a=1&b=2", "a=1&b=2")
	want("b=2&a=1", "a=1&b=2")

	// A process of the first release died during this request.
	if _, _, err := s.store.Acquire(t.Context(), releasedClaim(t, "b=2&a=1"), driver.BeginOptions{LockTimeout: time.Minute}, time.Millisecond); err != nil {
		t.Fatal(err)
	}
	want("b=2&a=1", "b=2&a=1")
}
