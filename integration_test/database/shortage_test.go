package database_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// Each process sees only one message fail. The first one uses an attempt, and the second process finds it among the parked ones.
func TestShortageAcrossProcesses(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	pool := kit.OpenPool(t, servers.Postgres(t))
	store := kit.OrFatal(inboxpgx.New(pool))(t)
	handler := func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		if !strings.HasPrefix(m.MessageKey, "full") {
			return nil
		}
		_, err := tx.Exec(ctx, `do $$ begin raise exception 'could not extend file: No space left on device' using errcode = '53100'; end $$`)
		return err
	}
	sent := 0
	runUntilParked := func(key string) inbox.Health {
		config := &inbox.Config{Logger: slog.New(slog.DiscardHandler), Retry: inbox.Retry{Backoff: 24 * time.Hour}}
		consumer := kit.OrFatal(inbox.New(store, "billing", keyfunc.JSON("id"), handler, config))(t)
		queue := memory.New("orders", nil)
		publish := func(id string) { queue.Publish(&broker.Message{Body: fmt.Appendf(nil, `{"id":%q}`, id)}) }
		publish(key)
		ctx, stop := context.WithCancel(t.Context())
		var run sync.WaitGroup
		defer run.Wait()
		defer stop()
		run.Go(func() { _ = consumer.Run(ctx, queue.Source()) })
		kit.Eventually(t, 2*time.Minute, key+" is parked", func() bool {
			sent++
			publish(fmt.Sprint("good", sent))
			return kit.Count(t, pool, "select count(*) from inbox_parked where message_key = $1", key) > 0
		})
		return consumer.Health()
	}
	if h := runUntilParked("full1"); !h.ShortageSince.IsZero() {
		t.Error("one message counts as a shortage")
	}
	if h := runUntilParked("full2"); h.ShortageSince.IsZero() {
		t.Error("the second process reports no shortage")
	}
	for key, want := range map[string]int{"full1": 1, "full2": 0} {
		if got := kit.Count(t, pool, "select attempts from inbox_parked where message_key = $1", key); got != want {
			t.Errorf("%s has used %d attempts, want %d", key, got, want)
		}
	}
}
