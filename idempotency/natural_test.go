package idempotency_test

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/ackafter/ackafter/idempotency"
)

func TestIfMatch(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		header []string
		etag   string
		status int // 200: it goes on
		code   string
	}{
		{nil, `"1"`, 428, "version_missing"},
		{[]string{" "}, `"1"`, 428, "version_missing"},
		{[]string{`"1"`}, `"1"`, 200, ""},
		{[]string{`"a,b", W/"1" ,"1"`}, `"1"`, 200, ""},
		{[]string{`"0"`, `"1"`}, `"1"`, 200, ""},
		{[]string{`*`}, `"1"`, 200, ""},
		{[]string{`*`}, ``, 412, "version_changed"},
		{[]string{`"1"`}, ``, 412, "version_changed"},
		{[]string{`"1"`}, `"2"`, 412, "version_changed"},
		{[]string{`W/"1"`}, `"1"`, 412, "version_changed"},
		{[]string{`W/"1"`}, `W/"1"`, 412, "version_changed"},
		{[]string{`1`}, `"1"`, 412, "version_changed"},
		{[]string{`"1`}, `"1"`, 412, "version_changed"},
	} {
		r := httptest.NewRequestWithContext(t.Context(), "PATCH", "/orders/1", nil)
		r.Header["If-Match"] = c.header
		w := httptest.NewRecorder()
		if goesOn := idempotency.IfMatch(w, r, c.etag); goesOn != (c.status == 200) {
			t.Errorf("%q of %s: %v", c.header, c.etag, goesOn)
		}
		if c.status == 200 {
			if w.Body.Len() > 0 {
				t.Errorf("%q of %s: answered %s", c.header, c.etag, w.Body)
			}
			continue
		}
		if got := w.Header().Get("Etag"); c.status == 412 && got != c.etag {
			t.Errorf("%q of %s: ETag %q", c.header, c.etag, got)
		}
		wantProblem(t, replyOf(w), c.status, c.code)
	}
}

func TestNaturalKey(t *testing.T) {
	t.Parallel()
	s := newShop(t, nil, nil)
	s.handle = func(w http.ResponseWriter, r *http.Request) {
		tx, _ := s.keys.Tx(r.Context())
		_, err := tx.ExecContext(r.Context(), "insert into charges (number) values ('R-1')")
		if idempotency.NaturalKey(w, err, "/charges/R-1") {
			return
		}
		w.WriteHeader(201)
	}
	s.pay("a", "{}")
	for range 2 {
		r := s.pay("b", "{}")
		if got := r.Header.Get("Location"); got != "/charges/R-1" {
			t.Errorf("Location %q", got)
		}
		wantProblem(t, r, 409, "already_exists")
	}
	s.want(2, 2) // The first request's two rows, and none of the second.
	w := httptest.NewRecorder()
	if idempotency.NaturalKey(w, errors.New("another one"), "") || idempotency.NaturalKey(w, nil, "") || w.Body.Len() > 0 {
		t.Error("another error was answered")
	}
}
