package webhook_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/webhook"
)

// listPartner signs a JSON array of events. A request has no id, so the hash of its body names it.
type listPartner struct{ secret []byte }

func (p listPartner) sign(body []byte) string {
	mac := hmac.New(sha256.New, p.secret)
	mac.Write(body)
	return hex.EncodeToString(mac.Sum(nil))
}

func (p listPartner) Verify(r *http.Request, body []byte) error {
	if !hmac.Equal([]byte(r.Header.Get("Signature")), []byte(p.sign(body))) {
		return errors.New("the signature is wrong")
	}
	return nil
}

func (listPartner) Event(_ *http.Request, body []byte) (webhook.Event, error) {
	return webhook.Event{ID: fmt.Sprintf("%x", sha256.Sum256(body))}, nil
}

// Some partners send many events in one request, and group them differently when they resend. Each event needs a key
// of its own.
func Example_manyEventsInOneRequest() {
	db, store, remove := openShop()
	defer remove()
	type event struct{ ID, Order string }
	handler := inbox.JSON(func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, events []event) error {
		// Two requests that claim the same events in different orders would deadlock.
		slices.SortStableFunc(events, func(a, b event) int { return strings.Compare(a.ID, b.ID) })
		for _, e := range events {
			if err := keyfunc.Check(e.ID); err != nil {
				return inbox.Permanent(err) // The request is kept as a dead letter.
			}
			entry, err := store.Claim(ctx, tx, "payment-events", e.ID)
			if err != nil {
				return err
			}
			if !entry.Claimed() {
				continue
			}
			if _, err := tx.ExecContext(ctx, "insert into charges values ($1)", e.Order); err != nil {
				return err
			}
		}
		return nil
	})
	requests, err := inbox.New(store, "payments", webhook.Key(), handler, &inbox.Config{Logger: quiet})
	must(err)
	partner := listPartner{secret: []byte(secret)}
	endpoint, err := webhook.Handler(requests, partner, nil)
	must(err)

	ctx := context.Background()
	for _, body := range []string{
		`[{"id":"1","order":"A"},{"id":"2","order":"B"}]`,
		`[{"id":"3","order":"C"},{"id":"2","order":"B"},{"id":"3","order":"C"}]`,
		`[{"id":"1","order":"A"}]`,
		`[{"id":"4","order":"D"},{"order":"E"}]`,
	} {
		response := httptest.NewRecorder()
		endpoint.ServeHTTP(response, jsonRequest(ctx, body, "Signature", partner.sign([]byte(body))))
		var charged string
		must(db.QueryRowContext(ctx, "select group_concat(order_id) from charges").Scan(&charged))
		fmt.Println(response.Header().Get(webhook.HeaderOutcome), charged)
	}
	// Output:
	// first_attempt A,B
	// first_attempt A,B,C
	// first_attempt A,B,C
	// dead A,B,C
}
