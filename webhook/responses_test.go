package webhook_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/webhook"
)

// forge sends a request without a valid signature every five seconds.
func (s *shop) forge(h http.Handler, method, path string, n int) {
	for i := range n {
		serve(h, httptest.NewRequestWithContext(s.Context(), method, fmt.Sprint(path, i), strings.NewReader(paid)))
		<-time.After(5 * time.Second)
	}
}

func (s *shop) wantRefusing(want bool) {
	s.Helper()
	if warnings := fmt.Sprint(s.consumer.Health().Warnings()); strings.Contains(warnings, "refuses every request") != want {
		s.Errorf("the warnings are %s", warnings)
	}
}

func TestRotatedSecret(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t, nil, inbox.Config{})
		done := make(chan error)
		go func() { done <- s.consumer.RunParked(t.Context()) }()
		t.Cleanup(func() { <-done })
		mux := http.NewServeMux()
		mux.Handle("/account/", s.stripe(webhook.Config{}))
		mux.Handle("/connect/", s.stripe(webhook.Config{}))
		s.forge(mux, http.MethodPost, "/account/", 12)
		if h := s.consumer.Health(); !h.Ready() || h.Work.State != driver.Idle || h.Work.Reason == "" || h.HTTP[0].RefusedCause != "bad_signature" {
			t.Errorf("%+v", h)
		}
		s.holds(0, 0, 0)
		s.want(s.post(mux, "/connect/", paid), "200 first_attempt")
		s.wantRefusing(true)
		s.want(s.post(mux, "/account/", paid), "200 first_attempt")
		s.wantRefusing(false)
		if got := s.consumer.Health().HTTP; len(got) != 2 || !maps.Equal(got[0].Responses, map[string]int64{"bad_signature": 12, "first_attempt": 1}) {
			t.Errorf("%+v", got)
		}
	})
}

func TestRefusalsThatAreNoIncident(t *testing.T) {
	t.Parallel()
	for name, traffic := range map[string]func(*shop, http.Handler){
		"a stray request": func(s *shop, h http.Handler) { s.forge(h, http.MethodPost, "/", 1) },
		"a crawler":       func(s *shop, h http.Handler) { s.forge(h, http.MethodGet, "/", 30) },
		"a scan that has ended": func(s *shop, h http.Handler) {
			s.forge(h, http.MethodPost, "/", 30)
			<-time.After(15 * time.Minute)
		},
		"bad signatures beside good ones": func(s *shop, h http.Handler) {
			for range 5 {
				s.post(h, "/", paid)
				s.forge(h, http.MethodPost, "/", 5)
			}
		},
		"the retries of three bad events": func(s *shop, h http.Handler) {
			for i := range 30 {
				s.want(s.post(h, "/", fmt.Sprintf(`{"id":"bad%d"}`, i%3)), "503")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newShop(t, func(_ context.Context, m *inbox.Message) error {
					if strings.HasPrefix(m.ID, "bad") {
						return errors.New("declined")
					}
					return nil
				}, inbox.Config{})
				traffic(s, s.stripe(webhook.Config{}))
				<-time.After(time.Minute)
				s.wantRefusing(false)
			})
		})
	}
}

func TestCountedEndpointsAreBounded(t *testing.T) {
	t.Parallel()
	s := newShop(t, nil, inbox.Config{})
	for i := range 200 {
		serve(s.stripe(webhook.Config{Endpoint: fmt.Sprint("tenant", i)}), jsonRequest(t.Context(), paid))
	}
	if got := s.consumer.Health().HTTP; len(got) != 101 || got[0].Name != "_OTHER" || got[0].Responses["bad_signature"] != 100 {
		t.Errorf("%d endpoints, the first is %+v", len(got), got[0])
	}
}

func TestDiscardingEndsTheStateFailing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t, func(context.Context, *inbox.Message) error { return inbox.Permanent(errors.New("declined")) }, inbox.Config{})
		done := make(chan error)
		go func() { done <- s.consumer.RunParked(t.Context()) }()
		t.Cleanup(func() { <-done })
		for _, id := range []string{"a", "b", strings.Repeat("long", 200)} {
			s.want(s.post(s.stripe(webhook.Config{}), "/", fmt.Sprintf(`{"id":%q}`, id)), "200 dead")
		}
		for _, id := range s.parkedIDs() {
			<-time.After(time.Minute)
			if work := s.consumer.Health().Work; work.State != driver.Failing {
				t.Errorf("before message %d is discarded: %+v", id, work)
			}
			if _, err := s.store().DiscardParked(t.Context(), []int64{id}, "a test"); err != nil {
				t.Fatal(err)
			}
		}
		<-time.After(15 * time.Second)
		if work := s.consumer.Health().Work; work.State != driver.Idle {
			t.Errorf("at the end: %+v", work)
		}
	})
}
