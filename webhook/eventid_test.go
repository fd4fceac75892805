package webhook_test

import (
	"bytes"
	"context"
	"database/sql"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/fingerprint"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/webhook"
)

func TestSenderWithoutIDs(t *testing.T) {
	t.Parallel()
	s := newShop(t, nil, inbox.Config{})
	s.want(s.declare(webhook.Sender{NoID: true}, webhook.Config{}).send(paid), "200 first_attempt")
	s.want(s.declare(webhook.Sender{NoID: true}, webhook.Config{}).send(paid), "200 first_attempt")
	s.want(s.declare(webhook.Sender{NoID: true, Events: "."}, webhook.Config{StoreFirst: true}).send(`[{},{}]`), "200 parked")
	s.runParked(nil, inbox.Config{}, "first_attempt", "first_attempt")
	s.holds(4, 4, 0)
}

func TestContentID(t *testing.T) {
	t.Parallel()
	s := newShop(t, nil, inbox.Config{})
	d := s.declare(webhook.Sender{ID: webhook.ContentID("try"), Fingerprint: fingerprint.Must(fingerprint.Without("try"))}, webhook.Config{})
	s.want(d.send(`{"a":1,"b":"x","try":1}`), "200 first_attempt")
	s.want(d.send(`{"try":2, "b":"\u0078", "a":1}`), "200 replay")
	s.want(d.send(`{"a":2,"b":"x","try":1}`), "200 first_attempt")
	s.want(d.send(`a=1`, "Content-Type", "text/plain"), "400")
	if got := s.column("select message_key from charges limit 1"); got != "/|b4194a53c82734a7b134145b2124923c4dbbde6aa1a034f7863e4c90151386b2" {
		t.Errorf("the id, which is a stored format, is %s", got)
	}
}

func TestListIDFromHeaders(t *testing.T) {
	t.Parallel()
	header := keyfunc.Header("Id")
	body := keyfunc.JSON("id")
	for id, want := range map[keyfunc.Func]string{
		keyfunc.First(header, keyfunc.BodyHash()):                       "refused",
		keyfunc.Prefix("p", header):                                     "refused",
		keyfunc.Join(header, keyfunc.First(keyfunc.Header("N"), body)):  "refused",
		keyfunc.HMAC(bytes.Repeat([]byte("k"), 16), header):             "refused",
		keyfunc.First(header, body):                                     "refused",
		header:                                                          "refused",
		keyfunc.First(body, header):                                     "refused",
		keyfunc.Join(header, body):                                      "accepted",
		keyfunc.First(keyfunc.Join(header, body), keyfunc.BodyHash()):   "accepted",
		keyfunc.Join(body, keyfunc.First(header, keyfunc.JSON("shop"))): "accepted",
	} {
		_, err := webhook.NewVerifier(webhook.Sender{Proof: webhook.HMAC{Header: "S"}, ID: id, Events: "."}, secret)
		got := either(err == nil, "accepted", "refused")
		if got != want {
			t.Errorf("%s is %s: %v", id.Definition(), got, err)
		}
	}
}

func TestConflictNamesTheSender(t *testing.T) {
	t.Parallel()
	s := newShop(t, nil, inbox.Config{})
	d := s.declare(webhook.Sender{}, webhook.Config{})
	s.want(d.send(`{"id":1,"try":1}`), "200 first_attempt")
	s.want(d.send(`{"id":1,"try":2}`), "200 conflict")
	if got := s.column("select error from inbox_parked"); !strings.Contains(got, "set webhook.Sender.Fingerprint") {
		t.Error(got)
	}
}

// changedConsumer is the first step of the guide, without an App.
func changedConsumer(store inbox.Store[*sql.Tx], handler inbox.Handler[*sql.Tx], verifier webhook.Verifier) (*inbox.Consumer[*sql.Tx], error) {
	key, previous, err := webhook.ChangedID("/webhooks/shop", verifier, keyfunc.JSON("id"))
	if err != nil {
		return nil, err
	}
	return inbox.New(store, "billing", key, handler, &inbox.Config{PreviousKey: previous})
}

// The id changes from id to id and type. Each release gets resends of the other's events, and runs those that the other has stored.
func TestChangeOfID(t *testing.T) {
	t.Parallel()
	const post = "POST /webhooks/shop"
	event := func(id, kind string) string { return `{"id":"` + id + `","type":"` + kind + `"}` }
	for _, events := range []string{"", "."} {
		s := newShop(t, nil, inbox.Config{})
		oldSender := webhook.Sender{ID: keyfunc.JSON("id"), Events: events}
		newSender := webhook.Sender{ID: keyfunc.JSON("id", "type"), Events: events}
		old := s.declare(oldSender, webhook.Config{})
		s.want(old.request(post, event("a", "paid")), "200 first_attempt")
		s.want(old.request("POST /other", event("a", "paid")), "200 first_attempt")
		s.want(s.declare(oldSender, webhook.Config{StoreFirst: true}).request(post, event("b", "paid")), "200 parked")

		ran := make(outcomes, 100)
		consumer, err := changedConsumer(s.store(), func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
			_, err := tx.ExecContext(ctx, "insert into charges values ($1)", m.MessageKey)
			must(err)
			return inbox.AfterCommit(ctx, func(context.Context) error {
				ran <- m.ID
				return nil
			})
		}, s.declare(newSender, webhook.Config{}).verifier)
		must(err)
		changing := &shop{T: t, db: s.db, consumer: consumer}
		stop := changing.run()
		s.await(ran, "b")
		stop()
		changed := changing.declare(newSender, webhook.Config{})
		s.want(changed.request(post, event("a", "paid")), "200 replay")
		s.want(changed.request(post, event("b", "paid")), "200 replay")
		s.want(changing.declare(oldSender, webhook.Config{}).request("POST /other", event("a", "paid")), "200 replay")
		s.want(changed.request(post, event("c", "paid")), "200 first_attempt")
		s.want(changed.request(post, event("c", "refunded")), "200 first_attempt")
		s.want(changing.declare(newSender, webhook.Config{StoreFirst: true}).request(post, event("d", "paid")), "200 parked")

		s.runParked(nil, inbox.Config{}, "first_attempt") // The old release can still start.
		for _, id := range []string{"b", "c", "d"} {
			s.want(old.request(post, event(id, "paid")), "200 replay")
			s.want(changed.request(post, event(id, "paid")), "200 replay")
		}

		final := s.instance(nil, inbox.Config{}).declare(newSender, webhook.Config{})
		s.want(final.request(post, event("c", "refunded")), "200 replay")
		s.want(final.request(post, event("d", "paid")), "200 replay")
		if charges, parked := s.count("charges"), s.count("inbox_parked"); charges != 6 || parked != 0 {
			t.Errorf("%d charges, %d parked", charges, parked)
		}
	}
}

func TestInvalidChangeOfID(t *testing.T) {
	t.Parallel()
	stripe, err := webhook.Stripe(secret)
	must(err)
	byID := verifierOf(t, webhook.HMAC{Header: "S"}, secret)
	for _, row := range []struct {
		endpoint string
		verifier webhook.Verifier
		old      keyfunc.Func
		want     string
	}{
		{"/", stripe, keyfunc.BodyHash(), "Sender with an ID"},
		{"/", nil, keyfunc.BodyHash(), "Sender with an ID"},
		{"", byID, keyfunc.BodyHash(), "endpoint"},
		{"/", byID, nil, "the old id"},
		{"/", byID, keyfunc.JSON("id"), "must differ"},
	} {
		if _, _, err := webhook.ChangedID(row.endpoint, row.verifier, row.old); err == nil || !strings.Contains(err.Error(), row.want) {
			t.Errorf("%v, want %q", err, row.want)
		}
	}
}
