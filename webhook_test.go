package ackafter_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
)

func TestRenamedWebhookIsWarnedOf(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		webhooks, accept []string
		warns            bool
	}{
		"renamed":   {webhooks: []string{"payments"}, warns: true},
		"accepted":  {webhooks: []string{"payments"}, accept: []string{"renamed"}},
		"unchanged": {webhooks: []string{"stripe"}},
		"added":     {webhooks: []string{"stripe", "payments"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				before := r.newApp()
				hook := before.Webhook("stripe", stripe, book, nil)
				stop := r.start(before)
				r.wantStatus(r.deliver(hook, "/stripe"), http.StatusOK)
				stop()

				after := r.newApp()
				for _, webhook := range tc.webhooks {
					after.Webhook(webhook, stripe, book, &ackafter.WebhookConfig{Inbox: &inbox.Config{AcceptFindings: tc.accept}})
				}
				r.start(after)
				<-time.After(5 * time.Second)
				if strings.Contains(r.logged(), "older_name=") != tc.warns {
					t.Errorf("the log is:\n%s", r.logged())
				}
				if tc.warns {
					r.has(r.logged(), `level=WARN msg="ackafter: a webhook is new`, "name=payments older_name=stripe")
				}
			})
		})
	}
}
