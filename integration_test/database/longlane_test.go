package database_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// The statistics say that every parked row is in one lane, so to the planner any index is as good as
// that of the lanes.
func TestALongLaneIsNotRead(t *testing.T) {
	t.Parallel()
	const long, messages = 10_000, 40
	for _, kind := range []string{"pgx", "sql"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			if kind != "pgx" {
				testenv.Slow(t)
			}
			db := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres))
			watch := db.Pool(t, func(c *pgxpool.Config) { c.MaxConns = 1 })
			kit.OrFatal(watch.Exec(t.Context(), fmt.Sprintf(`alter table inbox_parked set (autovacuum_enabled = off);
				insert into inbox_parked (consumer, message_key, lane, state, reason, next_attempt_at)
				select 'orders', 'old' || i, 'orders/hot', case i when 1 then 'retry' else 'waiting' end, 'x', case i when 1 then now() + '1h' else 'infinity' end
				from generate_series(1, %d) i; analyze inbox_parked`, long)))(t)
			config := kit.OrFatal(pgxpool.ParseConfig(db.Address(t)))(t)
			config.ConnConfig.RuntimeParams["application_name"] = db.Schema

			t.Run("beside it", func(t *testing.T) {
				queue := memory.New("orders", nil)
				for i := range messages {
					queue.Publish(&broker.Message{ID: fmt.Sprint("a", i), Key: []byte("hot")}, &broker.Message{ID: fmt.Sprint("b", i), Key: fmt.Append(nil, i%10)})
				}
				failures := make(chan error, 1)
				failures <- inbox.RetryAfter(errors.New("parked, and then due"), 1100*time.Millisecond)
				runs := make(chan struct{}, messages)
				runOn(t, queue, sharedPools[kind](t, config).consumer("orders", func(context.Context) error {
					select {
					case err := <-failures:
						return err
					case runs <- struct{}{}:
						return nil
					}
				}, inbox.Config{}))
				kit.Eventually(t, time.Minute, "the other lanes are done", func() bool { return queue.Stats().Acked == 2*messages && len(runs) == messages })
			})

			kit.Eventually(t, time.Minute, "the sessions have ended and reported their reads", func() bool {
				return kit.Count(t, watch, "select count(*) from pg_stat_activity where application_name = $1", db.Schema) == 0
			})
			// The consumer counts the long lane once, for Parking.MaxWaiting.
			if n := kit.Count(t, watch, "select seq_tup_read + idx_tup_fetch from pg_stat_user_tables where relid = 'inbox_parked'::regclass"); n > 2*long {
				t.Errorf("%d messages caused %d reads of parked rows", 2*messages, n)
			}
		})
	}
}
