package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/apptest"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/pipeline"
)

func TestDocsQuoteTestedCode(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "../docs/pipelines.md", "docs_test.go")
}

// The gateway's first response is lost. The run neither asks nor charges again while the request may be in flight.
func TestDocsCheckout(t *testing.T) {
	t.Parallel()
	db, store := apptest.SQLite(t, `create table reservations (step_key text, order_id text)`)
	var charges, lookUps atomic.Int64
	charge := func(context.Context, string, []byte) (string, error) {
		charges.Add(1)
		return "", errors.New("timeout")
	}
	findCharge := func(context.Context, pipeline.Step) (string, bool, error) {
		lookUps.Add(1)
		return "ch_1", true, nil
	}
	var openOrders ackafter.Opener // The harness opens no broker.
	h := apptest.New(t, store, func(app *ackafter.App[*sql.Tx], _ *http.ServeMux) error {
		checkout := func(ctx context.Context, run *pipeline.Run[*sql.Tx], m *inbox.Message) error {
			_, err := run.Tx(ctx, "reserve", func(ctx context.Context, tx *sql.Tx, step pipeline.Step) (struct{}, error) {
				_, err := tx.ExecContext(ctx, "insert into reservations values ($1, $2)", step.Key, m.MessageKey)
				return struct{}{}, err
			})
			if err != nil {
				return err
			}
			_, err = run.Call(ctx, "charge", func(ctx context.Context, step pipeline.Step) (string, error) {
				return charge(ctx, step.Key, step.Request)
			}, &pipeline.CallOptions[string]{
				Request:   m.Body,
				Reconcile: findCharge, // asks the gateway for step.Key
				InFlight:  2 * time.Minute,
			})
			return err
		}
		app.Pipeline("checkout", openOrders, keyfunc.JSON("orderId"), checkout, nil)
		return nil
	})
	want := func(wantLookUps int64) {
		t.Helper()
		var reservations int
		if err := db.QueryRowContext(t.Context(), `select count(*) from reservations`).Scan(&reservations); err != nil {
			t.Fatal(err)
		}
		if reservations != 1 || charges.Load() != 1 || lookUps.Load() != wantLookUps {
			t.Errorf("%d reservations, %d charges and %d look-ups, want 1, 1 and %d", reservations, charges.Load(), lookUps.Load(), wantLookUps)
		}
	}
	h.Deliver("checkout", `{"orderId":"A1"}`)
	h.Advance(time.Minute)
	want(0)
	h.Advance(5 * time.Minute)
	want(1)
}
