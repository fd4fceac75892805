package sources_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/rabbitmq"
)

// Opening, consuming and closing many times leaves no goroutine behind, and neither
// does a source whose connection the broker closes again and again.
func TestRabbitLeaks(t *testing.T) { //nolint:paralleltest // It counts goroutines.
	testenv.FullOnly(t)
	const rounds, closes, each = 50, 20, 3
	pool := newSubscribers(t)
	r := kit.NewRabbitQueue(t, servers.RabbitMQ(t), "quorum", nil, pool)
	user, address := newLogin(r)
	n := 0
	// consume handles some messages more.
	consume := func(s *subscriber) {
		before := s.dones()
		r.Publish(n, each)
		n += each
		kit.Eventually(t, time.Minute, "everything is done", func() bool { return s.dones() >= before+each })
	}
	var events *kit.RabbitEvents
	open := func() *subscriber {
		events = &kit.RabbitEvents{}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		src, err := rabbitmq.Open(ctx, []string{address}, r.Queue, &rabbitmq.Config{
			MaxBackoff: 100 * time.Millisecond, Hooks: []rabbitmq.Hook{events}, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		return subscribeTo(t, pool, "leaks", src)
	}
	round := func() {
		s := open()
		consume(s)
		s.stop(t)
	}
	round()
	pool.Reset()
	baseline := kit.Settled(t)

	began := time.Now()
	for range rounds {
		round()
	}
	pool.Reset()
	left := kit.SettledAt(t, baseline)
	t.Logf("opened and closed %d times in %v: %d goroutines before, %d after", rounds, time.Since(began).Round(time.Millisecond), baseline, left)

	began = time.Now()
	s := open()
	consume(s)
	pool.Reset()
	const laterHandlers = 3 // A worker keeps a handler's goroutine once that many have run at the same time.
	running := kit.Settled(t) + laterHandlers
	for i := range closes {
		closeConnectionsOf(r, user)
		kit.Eventually(t, time.Minute, "consuming again", func() bool { return len(noted(events, &events.Consuming)) > i+1 })
		consume(s)
	}
	pool.Reset()
	t.Logf("connection closed %d times in %v: %d goroutines before, %d after", closes, time.Since(began).Round(time.Millisecond), running, kit.SettledAt(t, running))
	s.stop(t)
	pool.Reset()
	kit.SettledAt(t, left)
	wantEffects(t, pool, "leaks", n)
}
