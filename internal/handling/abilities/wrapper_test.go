package abilities_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/handling/abilities"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/pipeline"
)

// countingStore counts the calls of Begin.
type countingStore[Tx any] struct {
	inbox.Store[Tx]
	begun atomic.Int64
}

func (s *countingStore[Tx]) Unwrap() inbox.Store[Tx] { return s.Store }

func (s *countingStore[Tx]) Begin(ctx context.Context, claims []driver.Claim, o driver.BeginOptions) (driver.Batch[Tx], error) {
	s.begun.Add(1)
	return s.Store.Begin(ctx, claims, o)
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newStore(t *testing.T) (*inboxsql.Store, *sql.DB) {
	t.Helper()
	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN(filepath.Join(t.TempDir(), "inbox.db")))
	noError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	store, err := inboxsql.New(db)
	noError(t, err)
	noError(t, store.Migrate(t.Context()))
	return store, db
}

func nothing[Tx any](context.Context, Tx, *inbox.Message) error { return nil }

type (
	sqlStore     = inbox.Store[*sql.Tx]
	hiding       struct{ inbox.Store[*sql.Tx] }
	cyclic       struct{ inbox.Store[*sql.Tx] }
	unwrapsToNil struct{ inbox.Store[*sql.Tx] }
)

func (c *cyclic) Unwrap() sqlStore { return c }

func (unwrapsToNil) Unwrap() *inboxsql.Store { return nil }

func TestWrapperObeysAPauseOrWarns(t *testing.T) {
	t.Parallel()
	store, _ := newStore(t)
	_, err := store.SavePause(t.Context(), driver.Pause{Consumer: "billing", Reason: "operator"}, time.Hour)
	noError(t, err)
	counting := &countingStore[*sql.Tx]{Store: store}
	for name, c := range map[string]struct {
		store sqlStore
		hides bool
	}{
		"concrete type":    {store: struct{ *inboxsql.Store }{store}},
		"Unwrap":           {store: counting},
		"Unwrap twice":     {store: &countingStore[*sql.Tx]{Store: counting}},
		"interface":        {hiding{store}, true},
		"unexported field": {struct{ sqlStore }{store}, true},
		"outer one hides":  {hiding{counting}, true},
		"inner one hides":  {&countingStore[*sql.Tx]{Store: hiding{store}}, true},
		"some methods":     {struct{ pipeline.Store[*sql.Tx] }{store}, true},
		"Unwrap to itself": {&cyclic{store}, true},
		"Unwrap to nil":    {unwrapsToNil{store}, true},
	} {
		var log strings.Builder
		consumer, err := inbox.New(c.store, "billing", keyfunc.JSON("id"), nothing, &inbox.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
		noError(t, err)
		_, err = consumer.Process(t.Context(), &broker.Message{Body: []byte(`{"id":1}`)})
		if errors.Is(err, inbox.ErrPaused) == c.hides {
			t.Errorf("%s: Process returns %v", name, err)
		}
		found, err := consumer.Check(t.Context())
		noError(t, err)
		for _, text := range []string{log.String(), fmt.Sprint(found)} {
			if strings.Contains(text, "store_wrapper") != c.hides || strings.Contains(text, "driver.Pauser") != c.hides {
				t.Errorf("%s: %s", name, text)
			}
		}
	}
}

func TestMiddlewareAndAdminUnwrap(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	wrapped := &countingStore[*sql.Tx]{Store: store}
	admin, err := inboxadmin.New(wrapped, db, nil)
	noError(t, err)
	_, err = admin.ListOutbox(t.Context(), driver.OutboxFilter{Scheduled: true}, 1)
	noError(t, err)
	_, err = idempotency.New(wrapped, "api", &idempotency.Config{Mode: idempotency.Leased})
	noError(t, err)

	var log strings.Builder
	m, err := idempotency.New(hiding{store}, "api", &idempotency.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	noError(t, err)
	noError(t, m.Check(t.Context()))
	if text := log.String(); !strings.Contains(text, "driver.PoolSizer") || strings.Contains(text, "driver.Parker") {
		t.Errorf("the middleware logs: %s", text)
	}
}

type outboxWrapper struct{ driver.OutboxStore[*sql.Tx] }

func (w outboxWrapper) Unwrap() driver.OutboxStore[*sql.Tx] { return w.OutboxStore }

func TestOutboxUnwraps(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	box, err := outbox.New(outboxWrapper{store}, nil)
	noError(t, err)
	tx, err := db.BeginTx(t.Context(), nil)
	noError(t, err)
	_, err = box.Schedule(t.Context(), tx, time.Now(), outbox.Message{Destination: "mail"})
	noError(t, errors.Join(err, tx.Commit()))
	found := abilities.Of(struct{ driver.OutboxStore[*sql.Tx] }{store}).Hidden(abilities.Relay)
	if !strings.Contains(fmt.Sprint(found), "scheduled messages") {
		t.Errorf("without Unwrap: %v", found)
	}
}

// advising replaces one optional interface.
type advising struct{ pipeline.Store[*sql.Tx] }

func (a advising) Unwrap() sqlStore { return a.Store }

func (advising) Advise(context.Context, driver.AdviceRequest) ([]inbox.Finding, error) {
	return []inbox.Finding{{Code: "fsync"}}, nil
}

func TestPipelineAsksTheOutermostAdvisor(t *testing.T) {
	t.Parallel()
	store, _ := newStore(t)
	consumer, err := pipeline.New[*sql.Tx](advising{store}, "shop", keyfunc.JSON("id"), nothing, nil)
	noError(t, err)
	if found, err := consumer.Check(t.Context()); err != nil || !slices.Equal(found, []inbox.Finding{{Code: "fsync"}}) {
		t.Errorf("Check = %v, %v", found, err)
	}
}

type (
	anyBatch = driver.Batch[any]
	sealing  struct {
		anyBatch
		sealed bool
	}
)

func (s sealing) Sealed() bool { return s.sealed }

func TestWrappedBatchStaysSealed(t *testing.T) {
	t.Parallel()
	for _, want := range []bool{false, true} {
		if got := abilities.Sealed(&struct{ driver.Batch[any] }{sealing{sealed: want}}, true); got != want {
			t.Errorf("an embedded batch: %t, want %t", got, want)
		}
		if got := abilities.Sealed(struct{ anyBatch }{sealing{}}, want); got != want {
			t.Errorf("a hidden batch: %t, want %t", got, want)
		}
	}
	if abilities.Sealed(struct{}{}, true) {
		t.Error("a batch that wraps none is sealed")
	}
}
