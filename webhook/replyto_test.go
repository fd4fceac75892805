package webhook_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/webhook"
)

func TestReplyTo(t *testing.T) {
	t.Parallel()
	errOrder := errors.New("unknown order")
	s := newShop(t, func(_ context.Context, m *inbox.Message) error {
		return map[string]error{"dead": inbox.Permanent(errOrder), "fails": errOrder}[m.ID]
	}, inbox.Config{})
	sender := webhook.Sender{
		Reply: webhook.Reply{Body: "default", Status: http.StatusAccepted}, Challenge: webhook.Challenge{Query: "c"}, EmptyRefusal: true,
		ReplyTo: func(r webhook.Result) *webhook.Reply {
			switch {
			case r.Outcome == inbox.FirstAttempt, r.Status == http.StatusBadRequest:
				return nil
			case r.Status == http.StatusUnauthorized:
				return &webhook.Reply{Status: http.StatusOK, Body: "forged"}
			}
			return &webhook.Reply{Body: fmt.Sprintf("%s/%t", r.Outcome, errors.Is(r.Err, errOrder))}
		},
	}
	d := s.declare(sender, webhook.Config{Endpoint: "one"})
	sender.Events = "."
	list := s.declare(sender, webhook.Config{Endpoint: "other"})
	for _, step := range []struct {
		got  answer
		want string
	}{
		{d.send(paid), "202 first_attempt default"},
		{d.send(paid), "202 replay replay/false"},
		{d.send(`{"id":"dead"}`), "202 dead dead/true"},
		{d.send(`{"id":"fails"}`), "503  /true"},
		{d.send(`{}`), "400  "},
		{serve(d.handler, jsonRequest(t.Context(), paid)), "200  forged"},
		{d.request("GET /?c=7", ""), "200  7"},
		{list.send(`[{"id":1}]`), "202 first_attempt default"},
		{list.send(`[{"id":1},{"id":2}]`), "202 replay, first_attempt /false"},
	} {
		if got := fmt.Sprint(step.got.code, " ", step.got.header.Get(webhook.HeaderOutcome), " ", step.got.text); got != step.want {
			t.Errorf("%q, want %q", got, step.want)
		}
	}
	if counts := s.consumer.Health().HTTP[0].Responses; counts["bad_signature"] != 1 {
		t.Error(counts)
	}
}
