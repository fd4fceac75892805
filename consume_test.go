package ackafter_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
)

// groupMember describes itself as a Kafka source does.
type groupMember struct {
	broker.Source
	topic, group string
}

func (m groupMember) Describe(context.Context) broker.Description {
	return broker.Description{Endpoints: []string{"kafka:" + m.topic}, Group: m.group}
}

func TestGroupSharedWithAnotherAppIsWarnedOf(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		consumer, topic, group, accept string
		warnings                       int
	}{
		"shared":        {"mailer", "orders", "shop", "renamed", 1},
		"accepted":      {"mailer", "orders", "shop", "split_group", 0},
		"same consumer": {"ledger", "orders", "shop", "renamed", 0},
		"other topic":   {"mailer", "refunds", "shop", "renamed", 0},
		"other group":   {"mailer", "orders", "mail", "renamed", 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				start := func(consumer, topic, group string) {
					queue, _ := queueOf(topic)
					app := r.newApp()
					open := func(context.Context) (broker.Source, error) { return groupMember{queue.Source(), topic, group}, nil }
					app.Consume(consumer, open, eventID, book, &inbox.Config{AcceptFindings: []string{tc.accept}})
					r.start(app)
					<-time.After(30 * time.Second)
				}
				start("ledger", "orders", "shop")
				start(tc.consumer, tc.topic, tc.group)
				if strings.Count(r.logged(), "code=split_group severity=warning") != tc.warnings {
					t.Errorf("the log is:\n%s", r.logged())
				}
			})
		})
	}
}
