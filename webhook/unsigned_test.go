package webhook_test

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/webhook"
)

func TestWarningsAboutUnsignedParts(t *testing.T) {
	t.Parallel()
	s := newShop(t, nil, inbox.Config{})
	for _, row := range []struct{ signed, method, want string }{
		{"id:{query:data.id};", "POST", "the body is unsigned"},
		{"{uri}", "POST", "the body is unsigned"},
		{"{query:id}", "GET", ""},
		{"{query:id}{body}", "POST", ""},
		{"{json:a}|{json:b}", "POST", ""},
		{"{json:a}{json:b}", "POST", "nothing between them"},
	} {
		var log bytes.Buffer
		s.declare(webhook.Sender{Proof: webhook.HMAC{Header: "S", Signed: row.signed}, Methods: []string{row.method}}, webhook.Config{Logger: logTo(&log)})
		if !strings.Contains(log.String(), row.want) || strings.Count(log.String(), "\n") != min(len(row.want), 1) {
			t.Errorf("%+v: %s", row, &log)
		}
	}
}

func TestSignedQueryReachesKeyAndHandler(t *testing.T) {
	t.Parallel()
	for signed, want := range map[string]string{
		"id:{query:data.id};":   "[data.id=7]",
		"{query:data.id}{body}": "[data.id=7]",
		"{query:data.*}":        "[data.Kind%0A=a b data.id=7]",
		"{uri}":                 "[data.Kind%0A=a b data.id=7 type=x]",
	} {
		for _, events := range []string{"", "."} {
			var got []string
			work := func(_ context.Context, m *inbox.Message) error {
				for _, h := range m.Headers {
					if name, found := strings.CutPrefix(h.Name, webhook.HeaderQueryPrefix); found {
						got = append(got, name+"="+string(h.Value))
					}
				}
				return nil
			}
			s := newShop(t, nil, inbox.Config{})
			id := keyfunc.Join(keyfunc.Header(webhook.HeaderQueryPrefix+"data.id"), keyfunc.JSON("action"))
			d := s.declare(webhook.Sender{Proof: webhook.HMAC{Header: "S", Signed: signed}, ID: id, Events: events}, webhook.Config{StoreFirst: true})
			s.want(d.request("POST /?type=x&data.id=7&data.Kind%0A=a+b", `{"action":"paid","data":{"id":8}}`, "Ackafter-Query-Data.id", "9"), "200 parked")
			s.runParked(work, inbox.Config{}, "first_attempt")
			s.charged(`7\|paid`)
			if fmt.Sprint(got) != want {
				t.Errorf("%s: the handler gets %q, want %s", signed, got, want)
			}
		}
	}
}

// Whoever has seen a request can rename its headers, and give the old names other values.
func TestUnsignedTwinOfStandardID(t *testing.T) {
	t.Parallel()
	var got []string
	s := newShop(t, func(_ context.Context, m *inbox.Message) error {
		got = append(got, fmt.Sprintf("%s", m.Headers.Values("svix-id")))
		return nil
	}, inbox.Config{})
	h := s.endpoint(webhook.StandardWebhooks, webhook.Config{})
	for _, id := range []string{"msg_1", "msg_2"} {
		r := standardRequest(t.Context(), "webhook-", id, paid)
		r.Header.Set("Svix-Id", "msg_2")
		s.want(serve(h, r), "200 first_attempt")
	}
	if fmt.Sprint(got) != "[[] [msg_2]]" {
		t.Error(got)
	}
}
