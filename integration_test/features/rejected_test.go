package features_test

import (
	"context"
	"crypto/tls"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"golang.org/x/sync/errgroup"

	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

func TestRunReturnsARejectedLogin(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	url := servers.Postgres(t)
	var runs errgroup.Group
	for state, spoil := range map[string]func(*pgx.ConnConfig){
		"SQLSTATE 28":    func(c *pgx.ConnConfig) { c.User = "no_such_role" },
		"SQLSTATE 3D000": func(c *pgx.ConnConfig) { c.Database = "no_such_database" },
		"refused TLS":    func(c *pgx.ConnConfig) { c.TLSConfig, c.Fallbacks = &tls.Config{ServerName: c.Host}, nil },
	} {
		cfg, err := pgxpool.ParseConfig(url)
		if err != nil {
			t.Fatal(err)
		}
		spoil(cfg.ConnConfig)
		runs.Go(func() error {
			pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
			if err != nil {
				return err
			}
			defer pool.Close()
			store, err := inboxpgx.New(pool)
			if err != nil {
				return err
			}
			return wantRejected(t, store, state)
		})
		runs.Go(func() error {
			db := stdlib.OpenDB(*cfg.ConnConfig)
			defer db.Close()
			store, err := inboxsql.New(db)
			if err != nil {
				return err
			}
			return wantRejected(t, store, state)
		})
	}
	if err := runs.Wait(); err != nil {
		t.Error(err)
	}
}

func wantRejected[Tx any](t *testing.T, store inbox.Store[Tx], state string) error {
	t.Helper()
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("id"), func(context.Context, Tx, *inbox.Message) error { return nil },
		&inbox.Config{Logger: testenv.Logger(t)})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if err := consumer.Run(ctx, memory.New("orders", nil).Source()); err == nil || !strings.Contains(err.Error(), state) {
		t.Errorf("Run on %T = %v, want %s", store, err, state)
	}
	return nil
}
