package webhook_test

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/webhook"
)

func TestChallenges(t *testing.T) {
	t.Parallel()
	pong := func(r *http.Request, body []byte) *webhook.Reply {
		if !bytes.Contains(body, []byte("ping")) && !r.URL.Query().Has("ping") {
			return nil
		}
		return &webhook.Reply{ContentType: "application/json", Body: `"pong"`}
	}
	echo := webhook.Challenge{Query: "c"}
	withToken := webhook.Challenge{Query: "c", TokenQuery: "t", Token: "chosen"}
	afterProof := webhook.Challenge{Func: pong}
	beforeProof := webhook.Challenge{Func: pong, Unsigned: true}
	for _, row := range []struct {
		challenge     webhook.Challenge
		request, body string
		signed        bool
		want          string
	}{
		{webhook.Challenge{}, "GET /?c=1", "", true, "405"},
		{echo, "GET /?c=%3Cb%3E%7C", "", false, "200 text/plain; charset=utf-8 <b>|"},
		{echo, "POST /?c=1", "", false, "200 text/plain; charset=utf-8 1"},
		{echo, "POST /?c=1", paid, false, "401"},
		{echo, "POST /?c=1", paid, true, "200 text/plain; charset=utf-8 event"},
		{echo, "POST /", "{}", true, "400"},
		{echo, "GET /", paid, true, "405"},
		{echo, "PUT /?c=1", "", false, "405"},
		{withToken, "GET /?c=1&t=chosen", "", false, "200 text/plain; charset=utf-8 1"},
		{withToken, "GET /?c=1&t=other", "", false, "401"},
		{withToken, "GET /?c=1", "", true, "401"},
		{afterProof, "POST /", `{"id":1,"type":"ping"}`, true, `200 application/json "pong"`},
		{afterProof, "POST /", `{"type":"ping"}`, false, "401"},
		{afterProof, "GET /?ping", "", true, `200 application/json "pong"`},
		{afterProof, "GET /?ping", "", false, "401"},
		{afterProof, "GET /", "", true, "405"},
		{afterProof, "POST /", paid, true, "200 text/plain; charset=utf-8 event"},
		{beforeProof, "POST /", "ping", false, `200 application/json "pong"`},
		{beforeProof, "HEAD /?ping", "", false, `200 application/json "pong"`},
		{beforeProof, "POST /", paid, false, "401"},
		{beforeProof, "POST /", paid, true, "200 text/plain; charset=utf-8 event"},
	} {
		s := newShop(t, nil, inbox.Config{})
		d := s.declare(webhook.Sender{Challenge: row.challenge, Reply: webhook.Reply{Body: "event"}}, webhook.Config{})
		method, target, _ := strings.Cut(row.request, " ")
		r := httptest.NewRequestWithContext(t.Context(), method, target, strings.NewReader(row.body))
		if row.signed {
			must(webhook.Sign(r, d.verifier))
		}
		a := serve(d.handler, r)
		if got := fmt.Sprint(a.code, " ", a.header.Get("Content-Type"), " ", a.text); !strings.HasPrefix(got, row.want) {
			t.Errorf("%+v: %s", row, got)
		}
		events := strings.Count(row.want, "event")
		s.holds(events, events, 0)
	}
}

func TestHealthWarnsOfOnlyChallenges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t, nil, inbox.Config{})
		h := s.endpoint(func(...string) (webhook.Verifier, error) { return formReader{"SmsSid"}, nil }, webhook.Config{})
		send := func(n int, body string, wantWarning bool) {
			t.Helper()
			for range n {
				serve(h, formRequest(t.Context(), body))
				<-time.After(5 * time.Second)
			}
			health := s.consumer.Health()
			if strings.Contains(fmt.Sprint(health.Warnings()), "answers only challenges") != wantWarning {
				t.Errorf("%q, %+v", health.Warnings(), health.HTTP)
			}
		}
		send(5, "MessageSid=SM1", false) // A sender may check a new endpoint a few times.
		send(10, "MessageSid=SM1", true)
		send(1, "SmsSid=SM1", false)
		send(12, "MessageSid=SM1", true)
		<-time.After(15 * time.Minute)
		send(0, "", false)
	})
}

func TestHealthWarnsOfOnlyEmptyLists(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t, nil, inbox.Config{})
		d := s.declare(webhook.Sender{Split: func([]byte) ([][]byte, error) { return nil, nil }}, webhook.Config{})
		for range 12 {
			s.want(d.send(paid), "200")
			<-time.After(5 * time.Second)
		}
		if h := s.consumer.Health(); !strings.Contains(fmt.Sprint(h.Warnings()), "empty requests") || h.HTTP[0].Responses["no_events"] != 12 {
			t.Errorf("%+v", h)
		}
	})
}

// A stranger's challenges must not hide a wrong secret.
func TestChallengeKeepsRefusals(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t, nil, inbox.Config{})
		d := s.declare(webhook.Sender{Challenge: webhook.Challenge{Query: "c"}}, webhook.Config{})
		s.forge(d.handler, http.MethodPost, "/", 12)
		serve(d.handler, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/?c=1", nil))
		s.wantRefusing(true)
	})
}

func TestChallengeWithEmptyChunkedBody(t *testing.T) {
	t.Parallel()
	s := newShop(t, nil, inbox.Config{})
	pong := func(r *http.Request, _ []byte) *webhook.Reply {
		if !r.URL.Query().Has("c") {
			return nil
		}
		return &webhook.Reply{Body: "1"}
	}
	for _, row := range []struct {
		challenge   webhook.Challenge
		query, want string
	}{
		{webhook.Challenge{Query: "c"}, "?c=1", "200 1"},
		{webhook.Challenge{Query: "c", TokenQuery: "t", Token: "chosen"}, "?c=1", "401"},
		{webhook.Challenge{Func: pong, Unsigned: true}, "?c", "200 1"},
		{webhook.Challenge{Func: pong}, "?c", "200 1"},
		{webhook.Challenge{Func: pong}, "", "500"},
		{webhook.Challenge{Query: "c"}, "", "500"},
	} {
		d := s.declare(webhook.Sender{Challenge: row.challenge, NoID: true}, webhook.Config{})
		server := httptest.NewServer(d.handler)
		r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, server.URL+row.query, strings.NewReader(""))
		r.ContentLength = -1
		r.TransferEncoding = []string{"chunked"}
		r.Header.Set("Signature", sigOf(""))
		chunked := s.call(server.Client(), r)
		server.Close()
		r.Body = nil // as from http.NewRequest in an adapter
		r.ContentLength = 0
		for _, a := range []answer{chunked, serve(d.handler, r)} {
			if got := fmt.Sprint(a.code, " ", a.text); !strings.HasPrefix(got, row.want) {
				t.Errorf("%+v: %s", row, got)
			}
		}
	}
	s.holds(0, 0, 0)
}
