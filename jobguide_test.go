package ackafter_test

import (
	"context"
	"database/sql"
	"net/http"
	"testing"
	"time"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/apptest"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

// docs/jobs.md quotes this file.

type Reservation struct{ Tenant, OrderID string }

func (s *shop) expire(ctx context.Context, tx *sql.Tx, m *inbox.Message, r Reservation) error {
	_, err := tx.ExecContext(ctx, `update orders set state = 'expired' where tenant = $1 and id = $2 and state = 'reserved'`, r.Tenant, r.OrderID)
	return err
}

type shop struct {
	expiry *ackafter.Job[*sql.Tx, Reservation]
}

func (s *shop) reserve(ctx context.Context, tx *sql.Tx, _ *inbox.Message, r Reservation) error {
	must(tx.ExecContext(ctx, `insert into orders values ($1, $2, 'reserved', false)`, r.Tenant, r.OrderID))
	return s.expiry.After(ctx, tx, r.Tenant, r.OrderID, 15*time.Minute, r)
}

func (s *shop) pay(ctx context.Context, tx *sql.Tx, _ *inbox.Message, r Reservation) error {
	canceled, err := s.expiry.Cancel(ctx, tx, r.Tenant, r.OrderID)
	must(tx.ExecContext(ctx, `update orders set state = 'paid', canceled = $3 where tenant = $1 and id = $2 and state = 'reserved'`, r.Tenant, r.OrderID, canceled))
	return err
}

func (s *shop) abandon(ctx context.Context, tx *sql.Tx, _ *inbox.Message, r Reservation) error {
	return s.expiry.Add(ctx, tx, r)
}

func (s *shop) extend(ctx context.Context, tx *sql.Tx, _ *inbox.Message, r Reservation) error {
	return s.expiry.At(ctx, tx, r.Tenant, r.OrderID, ackafter.Now(ctx).AddDate(0, 0, 2), r)
}

func (s *shop) withKey(app *ackafter.App[*sql.Tx]) {
	s.expiry = app.Job("expiry", s.expire, &ackafter.JobConfig[Reservation]{
		Key: keyfunc.JSON("OrderID"), Retention: time.Hour,

		Tenant: func(r Reservation) string { return r.Tenant },

		Inbox: &inbox.Config{PreviousKey: outbox.KeyFunc()},
	})
}

func (s *shop) withDefaults(app *ackafter.App[*sql.Tx]) {
	s.expiry = app.Job("expiry", s.expire, nil)
}

func (s *shop) withSettings(app *ackafter.App[*sql.Tx]) {
	s.expiry = app.Job("expiry", s.expire, &ackafter.JobConfig[Reservation]{
		Lane:  func(r Reservation) string { return r.OrderID },
		Inbox: &inbox.Config{Retry: inbox.Retry{MaxAttempts: 5}},
	})
}

func TestGuideToJobs(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "docs/jobs.md", "jobguide_test.go", "cronguide_test.go", "jobargs_test.go")
	for name, addJob := range map[string]func(*shop, *ackafter.App[*sql.Tx]){
		"defaults": (*shop).withDefaults, "settings": (*shop).withSettings, "key": (*shop).withKey,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, store := apptest.SQLite(t, `create table orders (tenant text, id text, state text, canceled boolean)`)
			h := apptest.New(t, store, func(app *ackafter.App[*sql.Tx], _ *http.ServeMux) error {
				s := &shop{}
				addJob(s, app)
				key := keyfunc.JSON("Tenant", "OrderID")
				app.Consume("reserve", brokerIsDown, key, inbox.JSON(s.reserve), nil)
				app.Consume("pay", brokerIsDown, key, inbox.JSON(s.pay), nil)
				app.Consume("abandon", brokerIsDown, key, inbox.JSON(s.abandon), nil)
				app.Consume("extend", nil, key, inbox.JSON(s.extend), nil)
				return nil
			})
			want := func(states string) {
				t.Helper()
				var got string
				must(0, db.QueryRowContext(t.Context(), `select group_concat(state || canceled, ' ' order by tenant, id) from orders`).Scan(&got))
				if got != states {
					t.Errorf("got %q, want %q", got, states)
				}
			}
			h.Deliver("reserve", Reservation{"acme", "A1"}, Reservation{"acme", "A2"}, Reservation{"zeta", "A1"})
			h.Advance(14 * time.Minute)
			h.Deliver("abandon", Reservation{"acme", "A2"})
			h.Deliver("pay", Reservation{"acme", "A1"})
			want("paid1 expired0 reserved0")
			h.Advance(time.Minute)
			want("paid1 expired0 expired0")

			h.Deliver("reserve", Reservation{"zeta", "A2"})
			h.Deliver("extend", Reservation{"zeta", "A2"})
			h.Advance(46 * time.Hour)
			want("paid1 expired0 expired0 reserved0")
			h.Advance(3 * time.Hour)
			want("paid1 expired0 expired0 expired0")
		})
	}
}
