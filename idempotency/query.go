package idempotency

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
)

// The query of a request counts like its body: it is part of the fingerprint, not of the key.
//
// Release 0.1.0 stored the raw query in the key, as KEY|POST|/path|query, and releases up to 0.8.0 added such a row beside the
// request's own. That stored format is called the query row here. Nothing writes one any more, but a request continues under
// its query row if one exists, so that stored responses and unfinished pipelines carry over.

// canonicalQuery sorts the parameters by name and normalizes their escapes. Values of one name keep
// their order. A query that does not parse is returned as it is.
func canonicalQuery(raw string) string {
	values, err := url.ParseQuery(raw)
	if err != nil {
		return raw
	}
	return values.Encode()
}

// withQuery returns the fingerprint of a request from its canonical query and its body's fingerprint.
func withQuery(query string, body []byte) []byte {
	if query == "" {
		return body
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "query:%d:%s%s", len(query), query, body))
	return sum[:]
}

// chooseClaim returns the claim of the query row if that row exists, and the request's own otherwise.
func (w *work[Tx]) chooseClaim(ctx context.Context) (*driver.Claim, error) {
	e := w.exchange
	if e.queryRow == nil {
		return &e.claim, nil
	}
	row, err := w.middleware.store.Lookup(ctx, e.queryRow.Key)
	switch {
	case errors.Is(err, inbox.ErrNotFound):
		return &e.claim, nil
	case err != nil:
		return nil, err
	case !row.ExpiresAt.IsZero() && row.ExpiresAt.Before(time.Now()):
		// A wrong local clock is harmless: either claim lets the database decide.
		return &e.claim, nil
	}
	return e.queryRow, nil
}

// inQueryRow reports whether chooseClaim has chosen the query row.
func (w *work[Tx]) inQueryRow() bool { return w.claimed == w.exchange.queryRow }

// bodyFingerprint returns the fingerprint of the body of r's request, if that request had the same query as e.
func (e *exchange) bodyFingerprint(r *record) (sum []byte, hasSameQuery bool) {
	switch {
	case r.inQueryRow:
		return r.fingerprint, true
	case r.response == nil || r.response.BodyFingerprint == nil:
		return nil, false
	}
	sum = r.response.BodyFingerprint
	return sum, bytes.Equal(withQuery(e.query, sum), r.fingerprint)
}
