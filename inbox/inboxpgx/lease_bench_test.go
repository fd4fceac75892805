package inboxpgx_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/pgxharness"
)

// BenchmarkLease measures polls for parked messages of many lanes, each with one that
// has its time to come and one that waits behind it: while nothing is due, and while 20
// lanes are (they are leased and given back). And a live claim in one of these lanes.
func BenchmarkLease(b *testing.B) {
	for _, lanes := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint(lanes), func(b *testing.B) {
			db := pgtest.Schema(b, pgtest.URL(b, pgtest.Postgres))
			pool := db.Pool(b, nil)
			store := pgxharness.NewStore(b, pool, "")
			run := func(text string) {
				if _, err := pool.Exec(b.Context(), text); err != nil {
					b.Fatal(err)
				}
			}
			run(fmt.Sprintf(`insert into inbox_parked (consumer, message_key, lane, state, reason, body, next_attempt_at)
				select 'billing', i, convert_to('lane' || i %% %d, 'UTF8'), case when i < %[1]d then 'retry' else 'waiting' end, 'x',
				convert_to(repeat('x', 200), 'UTF8'), case when i < %[1]d then now() + interval '1 hour' else 'infinity' end
				from generate_series(0, 2 * %[1]d - 1) i`, lanes))
			run("vacuum analyze inbox_parked")
			poll := func(b *testing.B, want int) {
				for b.Loop() {
					got, err := store.Lease(b.Context(), leaseRequest(20))
					if err != nil || len(got.Rows) < want {
						b.Fatalf("%d rows, %v", len(got.Rows), err)
					}
					leases := make([]driver.Lease, len(got.Rows))
					for i, r := range got.Rows {
						leases[i] = r.Lease
					}
					if err := store.Release(b.Context(), leases); err != nil {
						b.Fatal(err)
					}
				}
			}
			b.Run("idle", func(b *testing.B) { poll(b, 0) })
			run(fmt.Sprintf("update inbox_parked set next_attempt_at = now() where state = 'retry' and id %% %d = 7", lanes/20))
			b.Run("due", func(b *testing.B) { poll(b, 20) })
			b.Run("claim", func(b *testing.B) {
				for n := 0; b.Loop(); n++ {
					c := claims(fmt.Sprint("live", n))
					c[0].Lane = fmt.Sprint("lane", n%lanes)
					batch, err := store.Begin(b.Context(), c, driver.BeginOptions{LockTimeout: time.Second, Order: driver.Order{Keep: true, MaxWaiting: 1000}})
					if err != nil {
						b.Fatal(err)
					}
					batch.Abort()
				}
			})
		})
	}
}
