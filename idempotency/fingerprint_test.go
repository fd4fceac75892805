package idempotency_test

import (
	"bytes"
	"crypto/sha256"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// The first release stored the plain hash of these bodies, and its answers must replay.
func TestReleasedFingerprintsOfOddBodies(t *testing.T) {
	t.Parallel()
	for _, body := range []string{"", "\ufeff" + `{"cents":5}`} {
		s := newShop(t, nil, nil)
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/payments", http.NoBody)
		if body != "" {
			r.Body = io.NopCloser(strings.NewReader(body))
		}
		r.Header.Set("Idempotency-Key", "k1")
		s.do(r)
		s.want(1, 1)
		var stored []byte
		err := s.db.QueryRowContext(t.Context(), "select fingerprint from inbox").Scan(&stored)
		if want := sha256.Sum256([]byte(body)); err != nil || !bytes.Equal(stored, want[:]) {
			t.Errorf("body %q: fingerprint %x (%v), want %x", body, stored, err, want)
		}
	}
}
