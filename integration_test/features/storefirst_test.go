package features_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/runnertest"
	"github.com/ackafter/ackafter/webhook"
)

// meetingStore keeps its transactions open until a number of them have begun.
type meetingStore struct {
	*inboxpgx.Store

	missing atomic.Int32
	met     context.Context
	meet    context.CancelFunc
}

func (s *meetingStore) Begin(ctx context.Context, claims []inbox.Claim, o inbox.BeginOptions) (inbox.Batch[pgx.Tx], error) {
	batch, err := s.Store.Begin(ctx, claims, o)
	if err == nil && s.missing.Add(-1) == 0 {
		s.meet()
	}
	<-s.met.Done()
	return batch, err
}

// While handlers have all slots, only a third of the pool stores events. That limit must not apply to an idle pool.
func TestStoreFirstUsesAnIdlePool(t *testing.T) {
	t.Parallel()
	const poolSize, events = 4, 3
	pool := pgtest.Schema(t, servers.Postgres(t)).Pool(t, func(c *pgxpool.Config) { c.MaxConns = poolSize })
	store := &meetingStore{Store: kit.OrFatal(inboxpgx.New(pool))(t)}
	store.missing.Store(events)
	store.met, store.meet = context.WithTimeout(t.Context(), 20*time.Second)
	defer store.meet()
	runnertest.Restarting(t, store, "github")
	consumer := kit.OrFatal(inbox.New[pgx.Tx](store, "github", webhook.Key(), func(context.Context, pgx.Tx, *inbox.Message) error { return nil }, nil))(t)
	verifier := kit.OrFatal(webhook.GitHub("a secret"))(t)
	endpoint := kit.OrFatal(webhook.Handler(consumer, verifier, &webhook.Config{Endpoint: "github", StoreFirst: true}))(t)

	var senders sync.WaitGroup
	for id := range events {
		request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", strings.NewReader(`{}`))
		request.Header.Set("X-GitHub-Delivery", strconv.Itoa(id))
		if err := webhook.Sign(request, verifier); err != nil {
			t.Fatal(err)
		}
		senders.Go(func() { endpoint.ServeHTTP(httptest.NewRecorder(), request) })
	}
	<-store.met.Done()
	if errors.Is(store.met.Err(), context.DeadlineExceeded) {
		t.Errorf("the %d events were not stored at the same time", events)
	}
	senders.Wait()
	if n := kit.Count(t, pool, "select count(*) from inbox_parked"); n != events {
		t.Errorf("%d events are stored, want %d", n, events)
	}
}
