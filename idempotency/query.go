package idempotency

import (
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
// The first release put the raw query into the key: KEY|POST|/path|query. That row is called the query
// row here. A request with a query continues under its query row if one exists, so that stored
// responses and unfinished pipelines carry over. Otherwise it writes one together with its response, so
// that instances of the first release replay it during a rolling upgrade or after a rollback. They
// cannot see an unfinished request. Only one release commits the writes of Middleware.Tx, but each runs
// its own pipeline steps; the upgrade steps in docs/upgrading.md state that limit.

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

// writeQueryRow stores the encoded response in the query row, in the open transaction. The error wraps
// inbox.ErrInFlight if an instance of the first release has taken that row meanwhile.
func (w *work[Tx]) writeQueryRow(ctx context.Context, response []byte) error {
	c := w.exchange.queryRow
	if c == nil || w.inQueryRow() {
		return nil
	}
	tx, err := w.batch.Start(ctx, 0)
	if err != nil {
		return err
	}
	same := func(claim *driver.Claim) { *claim = *c }
	entry, err := w.middleware.store.Claim(ctx, tx, c.Consumer, c.MessageKey, same)
	if err != nil {
		return err
	}
	if !entry.Claimed() {
		return fmt.Errorf("an instance of an older release has answered the request: %w", inbox.ErrInFlight)
	}
	if err := w.middleware.store.SaveResult(ctx, tx, c.Consumer, c.MessageKey, response, same); err != nil {
		return err
	}
	return w.batch.Finish(ctx, 0, true, response)
}
