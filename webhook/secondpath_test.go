package webhook_test

import (
	"bytes"
	"context"
	"database/sql"
	"net/http"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/webhook"
)

func TestSecondPathIsLogged(t *testing.T) {
	t.Parallel()
	const runsTwice, runsOnce = "run once for each", "equal ids run only once"
	spellings := []string{"/ipn", "//ipn", "/a/../ipn", "/ipn/", "/%69pn?a=1"}
	apps := []string{"/hooks/s3cret-a", "/hooks/s3cret-b", "/hooks/s3cret-c"}
	tenant := func(*broker.Message) (string, error) { return "shop", nil }
	named := webhook.Config{Endpoint: "ipn"}
	for name, row := range map[string]struct {
		key    keyfunc.Func
		tenant func(*broker.Message) (string, error)
		sender webhook.Sender
		cfg    webhook.Config
		paths  []string
		want   string
	}{
		"one path":             {paths: []string{"/ipn", "/ipn?a=1"}},
		"spellings":            {paths: spellings, want: runsTwice},
		"a list":               {sender: webhook.Sender{Events: "."}, paths: spellings, want: runsTwice},
		"a hashed key":         {key: keyfunc.HMAC(bytes.Repeat([]byte("k"), 16), webhook.Key()), paths: spellings, want: runsTwice},
		"a stranger's text":    {paths: []string{"/ipn", "/%1b%0a%e2%80%ae" + strings.Repeat("x", 500)}, want: "path=/%1B%0A%E2%80%AE"},
		"a business key":       {key: keyfunc.JSON("id"), paths: spellings},
		"no ids":               {sender: webhook.Sender{NoID: true}, paths: spellings},
		"acknowledged":         {cfg: webhook.Config{SeveralPaths: true}, paths: apps},
		"named, spellings":     {cfg: named, paths: spellings},
		"named, apps":          {cfg: named, paths: apps, want: runsOnce},
		"named, with a tenant": {cfg: named, tenant: tenant, paths: apps},
		"named, acknowledged":  {cfg: webhook.Config{Endpoint: "ipn", SeveralPaths: true}, paths: apps},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, nil, inbox.Config{Tenant: row.tenant})
			if row.key != nil {
				var err error
				s.consumer, err = inbox.New(s.store(), "billing", row.key, func(context.Context, *sql.Tx, *inbox.Message) error { return nil }, &inbox.Config{Logger: quiet})
				must(err)
			}
			var log bytes.Buffer
			row.cfg.Logger = logTo(&log)
			row.sender.Challenge.Query = "c"
			d := s.declare(row.sender, row.cfg)
			s.want(serve(d.handler, jsonRequest(t.Context(), paid)), "401") // Neither of these has a path that counts.
			d.request("POST /other?c=1", "")
			log.Reset()
			for _, path := range row.paths {
				if a := d.request("POST "+path, paid); a.code != http.StatusOK {
					t.Errorf("%s: %+v", path, a)
				}
			}
			text := log.String()
			isWanted := strings.Contains(text, row.want) && strings.Count(text, "\n") == min(len(row.want), 1)
			if !isWanted || strings.Contains(text, "s3cret") || len(text) > 600 {
				t.Errorf("the log is %q, want %q", text, row.want)
			}
		})
	}
}

func TestHandlersWithOneNameShareTheirPaths(t *testing.T) {
	t.Parallel()
	for second, warnings := range map[string]int{"app": 1, "other app": 0} {
		s := newShop(t, nil, inbox.Config{})
		var log bytes.Buffer
		for prefix, name := range map[string]string{"/a": "app", "/b": second} {
			s.post(http.StripPrefix(prefix, s.stripe(webhook.Config{Endpoint: name, Logger: logTo(&log)})), prefix+"/hook", paid)
		}
		if strings.Count(log.String(), "several paths") != warnings {
			t.Errorf("%s: %s", second, &log)
		}
	}
}

func TestEndpointThatIsThePathKeepsTheKeys(t *testing.T) {
	t.Parallel()
	s := newShop(t, nil, inbox.Config{})
	s.want(s.post(s.stripe(webhook.Config{}), "/webhooks/stripe", paid), "200 first_attempt")
	s.want(s.post(s.stripe(webhook.Config{Endpoint: "/webhooks/stripe"}), "//webhooks/stripe", paid), "200 replay")
}
