package sources_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/rabbitmq"
)

// A message without a message-id has no key for keyfunc.MessageID, on any of its deliveries.
func TestRabbitWithoutMessageID(t *testing.T) {
	t.Parallel()
	r := kit.NewRabbitLine(t, "classic")
	store, err := inboxpgx.New(r.Pool)
	if err != nil {
		t.Fatal(err)
	}
	var events kit.InboxEvents
	c, err := inbox.New(store, r.Queue, keyfunc.MessageID(), inbox.Handler[pgx.Tx](kit.Effect), &inbox.Config{Hooks: []inbox.Hook{&events}, Logger: testenv.Logger(t)})
	if err != nil {
		t.Fatal(err)
	}
	proxy := r.CutProxy()
	source := r.Open(&rabbitmq.Config{Dial: proxy.Dial})
	proxy.CutOnRequest([]byte{0, 0, 0, 13, 0, 60, 0, 80}, false) // basic.ack
	r.Publish(0, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx, source) }()
	kit.Eventually(t, time.Minute, "both deliveries are settled", func() bool {
		events.Events.Lock()
		defer events.Events.Unlock()
		return proxy.Cuts() == 1 && len(events.Outcomes) >= 2
	})
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
	dead := kit.Count(t, r.Pool, "select count(*) from inbox_parked where reason = $1", string(inbox.ReasonInvalidKey))
	if effects := r.Effects(); effects != 0 || dead != 1 {
		t.Errorf("%d effects and %d dead letters for the missing key, want 0 and 1", effects, dead)
	}
}
