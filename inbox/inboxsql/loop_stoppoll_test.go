package inboxsql_test

import (
	"context"
	"database/sql"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// stoppingStore stops the consumer between the commit of a lease and its response.
type stoppingStore struct {
	*inboxsql.Store
	stop context.CancelFunc
}

func (s stoppingStore) Lease(ctx context.Context, r driver.LeaseRequest) (driver.Leased, error) {
	leased, err := s.Store.Lease(ctx, r)
	s.stop()
	return leased, errors.Join(err, ctx.Err())
}

func TestStopDuringPollLeavesNoLease(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN(filepath.Join(t.TempDir(), "inbox.db")))
	check(err)
	defer db.Close()
	store, err := inboxsql.New(db)
	check(err)
	check(store.Migrate(t.Context()))
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	handler := func(context.Context, *sql.Tx, *inbox.Message) error { return nil }
	consumer, err := inbox.New(stoppingStore{store, stop}, "billing", keyfunc.JSON("id"), handler, &inbox.Config{Logger: testenv.Logger(t)})
	check(err)
	_, err = consumer.Park(ctx, &broker.Message{Body: []byte(`{"id":1}`)}, nil)
	check(err)
	check(consumer.RunParked(ctx))

	leased, err := store.Lease(t.Context(), driver.LeaseRequest{Consumer: "billing", Limit: 1, For: time.Minute})
	check(err)
	if len(leased.Rows) != 1 {
		t.Error("the next process cannot lease the parked message")
	}
}
