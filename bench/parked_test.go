package bench

import (
	"context"
	"flag"
	"net"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/farnet"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

var oldSnapshot = flag.Bool("snapshot", false, "BenchmarkStoreFirst keeps a snapshot open, as a backup does")

// BenchmarkStoreFirst compares webhooks with StoreFirst with unique jobs of River. Both start on new tables.
// River has no driver for MySQL, so there the base is a webhook without StoreFirst.
func BenchmarkStoreFirst(b *testing.B) {
	onEachDriver(b, everydayDrivers, func(b *testing.B, d everydayDriver, server string, dial dialFunc) {
		shops := [2]shop{d.newShop(b, server), d.newShop(b, server)}
		var passes [2]func(events int) []float64
		if d.isMySQL {
			passes[0] = d.open(b, shops[0], dial).start(b, webhooks, false)
		} else {
			watchDatabase(b, shops[0], "base-pages")
			watchDatabase(b, shops[1], "pages")
			passes[0] = d.open(b, shops[0], dial).startRiver(b)
		}
		passes[1] = d.open(b, shops[1], dial).startStoreFirst(b)
		compareRates(b, shops, func(i int) time.Duration {
			start := time.Now()
			passes[i](eventsOr(everydayEvents))
			return time.Since(start)
		})
	})
}

// BenchmarkParkedBacklog compares a backlog of parked rows with the same messages from a source.
func BenchmarkParkedBacklog(b *testing.B) {
	onEachDriver(b, everydayDrivers, func(b *testing.B, d everydayDriver, server string, dial dialFunc) {
		for _, lanes := range []int{0, 1000, 1} {
			b.Run("lanes="+strconv.Itoa(lanes), func(b *testing.B) {
				shops := [2]shop{d.newShop(b, server), d.newShop(b, server)}
				fromSource := d.open(b, shops[0], dial)
				fromParked := d.open(b, shops[1], dial)
				nearby := d.open(b, shops[1], new(net.Dialer).DialContext)
				compareRates(b, shops, func(i int) time.Duration {
					messages := inLanes(newOrders(eventsOr(everydayEvents)), lanes)
					if i == 0 {
						return fromSource.drain(b, messages, len(messages))
					}
					nearby.park(b, messages)
					return fromParked.drain(b, nil, len(messages))
				})
			})
		}
	})
}

func onEachDriver(b *testing.B, drivers []everydayDriver, cell func(b *testing.B, d everydayDriver, server string, dial dialFunc)) {
	for _, d := range drivers {
		b.Run(d.name, func(b *testing.B) {
			server := pgtest.URL(b, envPostgres)
			if d.isMySQL {
				server = servers.OwnMySQL(b).Address
			}
			b.Run("1ms", func(b *testing.B) { cell(b, d, server, farnet.Dialer(time.Millisecond)) })
			b.Run("0s", func(b *testing.B) { cell(b, d, server, new(net.Dialer).DialContext) })
		})
	}
}

func inLanes(messages []*broker.Message, lanes int) []*broker.Message {
	for i, m := range messages {
		m.Key = nil
		if lanes > 0 {
			m.Key = []byte(strconv.Itoa(i % lanes))
		}
	}
	return messages
}

// compareRates reports the ratio of the second shop's passes to those of the first.
func compareRates(b *testing.B, shops [2]shop, pass func(shop int) time.Duration) {
	results := []*rates{{}, {}}
	require(b, takeTurns(results, repsOr(everydayReps), func(i int) (float64, error) {
		want := shops[i].bookings() + eventsOr(everydayEvents)
		took := pass(i)
		await(b, "one booking for each event", func() bool { return shops[i].bookings() == want })
		return float64(eventsOr(everydayEvents)) / took.Seconds(), nil
	}))
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(results[0].PerSecond, "base-msg/s")
	b.ReportMetric(results[1].PerSecond, "msg/s")
	b.ReportMetric(slices.Min(results[1].Runs), "least-msg/s")
	b.ReportMetric(results[1].Ratio, "ratio")
	b.Log("range of the ratio:", results[1].rangeText())
}

// watchDatabase applies -snapshot, and reports the pages that the server reads for each event. It has to precede the
// pool, because the server's count is complete only after the pool's sessions have ended.
func watchDatabase(b *testing.B, s shop, unit string) {
	ctx := context.WithoutCancel(b.Context())
	conn, err := pgx.Connect(ctx, s.address)
	require(b, err)
	pages := func() (n float64) {
		// It leaves out the filling of the other benchmarks' tables.
		require(b, conn.QueryRow(ctx, `select blks_hit + blks_read - (select sum(heap_blks_hit + heap_blks_read + idx_blks_hit + idx_blks_read)
  from pg_statio_user_tables where relname in ('stock', 'accounts', 'tellers', 'branches'))
from pg_stat_database where datname = current_database()`).Scan(&n))
		return n
	}
	if *oldSnapshot {
		_, err = conn.Exec(ctx, "begin isolation level repeatable read; select 1")
		require(b, err)
	}
	b.Cleanup(func() {
		_, err := conn.Exec(ctx, `rollback;
select pg_terminate_backend(pid, 10000) from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()`)
		require(b, err)
		b.ReportMetric(pages()/float64(eventsOr(everydayEvents)*repsOr(everydayReps)), unit)
		require(b, conn.Close(ctx))
	})
}

func await(tb testing.TB, what string, isDone func() bool) {
	tb.Helper()
	limit := time.After(stepTimeout)
	for !isDone() {
		select {
		case <-limit:
			tb.Fatal("timed out waiting for", what)
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// A parked message in a backlog takes the round trips that docs/performance.md states.
//
//nolint:paralleltest // Beside the benchmark's other tests, transactions would be too slow to chain.
func TestParkedRoundTrips(t *testing.T) {
	const events = 200
	for _, d := range everydayDrivers {
		t.Run(d.name, func(t *testing.T) {
			server := pgtest.URL(t, pgtest.Postgres)
			want := 1
			if d.isMySQL {
				server = mysqltest.Server(t)
				want = 3
			}
			s := d.newShop(t, server)
			var counter turnCounter
			service := d.open(t, s, counter.dial)
			service.park(t, inLanes(newOrders(events), 1))
			service.drain(t, nil, events)
			if got := counter.median() - d.handlerTurns; got != want {
				t.Errorf("%d round trips besides the handler's, want %d", got, want)
			}
			if got := s.bookings(); got != events {
				t.Errorf("%d bookings for %d events", got, events)
			}
		})
	}
}
