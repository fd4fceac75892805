package operations_test

import (
	"context"
	"database/sql"
	"log/slog"
	"testing"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/keyfunc"
)

// beforeListing calls before whenever it is about to read the parked table.
type beforeListing struct {
	*inboxsql.Store
	before func(ctx context.Context) error
}

func (s beforeListing) ListParked(ctx context.Context, f driver.ParkedFilter) ([]driver.ParkedRecord, error) {
	if err := s.before(ctx); err != nil {
		return nil, err
	}
	return s.Store.ListParked(ctx, f)
}

// A retry moves a message from the parked table to the inbox table while History reads them.
func TestHistoryDuringARetry(t *testing.T) {
	t.Parallel()
	store, db := openSQLite(t)
	noError(t, store.Migrate(t.Context()))
	consumer, err := inbox.New(store, "billing", keyfunc.MessageID(), func(context.Context, *sql.Tx, *inbox.Message) error { return nil },
		&inbox.Config{Logger: slog.New(slog.DiscardHandler)})
	noError(t, err)
	m := &broker.Message{ID: "4711"}
	parked, err := consumer.Park(t.Context(), m, nil)
	noError(t, err)
	admin, err := operations.New[*sql.Tx](beforeListing{store, func(ctx context.Context) error {
		_, err := consumer.Process(ctx, m)
		return err
	}}, db, nil)
	noError(t, err)

	h, err := admin.History(t.Context(), operations.KeyFilter{MessageKey: parked.Key.MessageKey})
	noError(t, err)
	if len(h.Records) != 1 || len(h.Parked) != 0 {
		t.Errorf("%d records and %d parked messages, want only the record", len(h.Records), len(h.Parked))
	}
}
