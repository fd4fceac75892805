package features_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// purgeGrace is the grace of these tests: no transaction of theirs takes as long.
const purgeGrace = 2 * time.Second

// A purge runs beside live traffic. It deletes all expired keys and no others, and the table
// does not grow between cycles.
func TestPurgeUnderLoad(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	p := newPurgeRig(t, kit.Sized(24_000, 9_500_000))
	var sizes []int
	for cycle := range kit.Sized(2, 5) {
		p.expire(cycle, kit.Sized(6_000, 500_000))
		p.traffic(fmt.Sprint("beside", cycle), p.purge)
		if n := p.count("select count(*) from inbox where expires_at <= now()"); n != 0 {
			t.Errorf("cycle %d: %d expired keys are left", cycle, n)
		}
		if n := p.count("select count(*) from inbox where message_key like 'within-%'"); n != p.kept {
			t.Errorf("cycle %d: %d keys within their windows, want %d", cycle, n, p.kept)
		}
		p.exec("vacuum inbox") // What autovacuum does by itself, at a moment that is the same in all cycles.
		sizes = append(sizes, p.count("select pg_total_relation_size('inbox')"))
	}
	p.checkLive()
	// What live traffic adds is within its window and stays.
	if first, last := sizes[0], sizes[len(sizes)-1]; last > first+first/4+p.live*2000 {
		t.Errorf("the table grows: %v bytes after the cycles", sizes)
	}
}

// BenchmarkPurgeUnderLoad reports the rate of the purge, and the p99 latency of live messages beside it
// as a ratio to that without it. Both are medians of the cycles. ACKAFTER_TEST_SOAK=1 selects 10 million rows.
func BenchmarkPurgeUnderLoad(b *testing.B) {
	p := newPurgeRig(b, kit.Sized(250_000, 9_500_000))
	expired, alone := kit.Sized(50_000, 500_000), time.Duration(kit.Sized(5, 30))*time.Second
	var rates, ratios []float64
	for cycle := 0; b.Loop(); cycle++ {
		p.expire(cycle, expired)
		without := p.traffic(fmt.Sprint("alone", cycle), func(ctx context.Context) { waitFor(ctx, alone) })
		began := time.Now()
		with := p.traffic(fmt.Sprint("beside", cycle), p.purge)
		rate, ratio := float64(expired)/(time.Since(began)-purgeGrace).Seconds(), float64(with.p99)/float64(without.p99)
		rates, ratios = append(rates, rate), append(ratios, ratio)
		p.exec("vacuum inbox")
		b.Logf("cycle %d: purged %.0f/s; live %.0f/s alone, %.0f/s beside it; p50 %v and %v, p99 %v and %v (x%.2f)",
			cycle, rate, without.rate, with.rate, without.p50, with.p50, without.p99, with.p99, ratio)
	}
	p.checkLive()
	slices.Sort(rates)
	slices.Sort(ratios)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(rates[len(rates)/2], "keys/s")
	b.ReportMetric(ratios[len(ratios)/2], "p99-ratio")
}

// purgeRig is an inbox of three consumers, with live traffic of a fourth.
type purgeRig struct {
	testing.TB
	pool  *pgxpool.Pool
	store *inboxpgx.Store
	kept  int // rows within their windows, besides the live ones
	live  int // messages handled so far
}

func newPurgeRig(t testing.TB, kept int) *purgeRig {
	t.Helper()
	p := &purgeRig{TB: t, kept: kept, pool: kit.OpenPool(t, servers.PostgresDurable(t))}
	store, err := inboxpgx.New(p.pool)
	if err != nil {
		t.Fatal(err)
	}
	p.store = store
	p.exec("create table effects (key text not null)")
	p.fill("within", kept, false)
	return p
}

// expire adds n expired rows.
func (p *purgeRig) expire(cycle, n int) {
	p.Helper()
	p.fill(fmt.Sprint("past", cycle), n, true)
	p.exec("vacuum analyze inbox")
}

func (p *purgeRig) exec(sql string, args ...any) {
	p.Helper()
	if _, err := p.pool.Exec(p.Context(), sql, args...); err != nil {
		p.Fatalf("%s: %v", sql, err)
	}
}

func (p *purgeRig) count(sql string) int {
	p.Helper()
	return kit.Count(p, p.pool, sql)
}

// fill makes rows of three consumers with windows of a day, a week and a month, of random
// keys and 8 partitions. Their windows are at their beginning, or have ended in the
// minute before the last one. The first come in the order of the key, which the index of
// many takes many times faster.
func (p *purgeRig) fill(name string, n int, past bool) {
	p.Helper()
	p.exec(`insert into inbox (consumer, message_key, fingerprint, message_id, source, position, event_time, worker, processed_at, expires_at)
select (array['payments', 'webhooks', 'mail'])[1 + i % 3], $1 || '-' || md5(i::text), sha256(i::text::bytea), 'orders/' || i % 8 || '/' || i,
  'kafka:orders/' || i % 8, i, t, 'host:1', t, t + kept
from (select i, kept, now() - (1 - n::float / $2) * interval '1 minute' - case when $3 then kept + interval '1 minute' else interval '0' end as t
  from (select i, (array['1 day', '7 days', '30 days'])[1 + i % 3]::interval as kept,
    row_number() over (order by case when not $3 then md5(i::text) collate "C" end, i) as n from generate_series(1, $2) i) x) x`, name, n, past)
}

// purge runs a purger until nothing is left, as a consumer does beside its work.
func (p *purgeRig) purge(ctx context.Context) {
	p.Helper()
	c, err := inbox.New(p.store, "purger", keyfunc.JSON("id"), kit.Effect, &inbox.Config{
		Purge: inbox.Purge{Every: 50 * time.Millisecond, Grace: purgeGrace}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		p.Error(err)
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- c.Run(ctx, memory.New("nothing", nil).Source()) }()
	kit.Eventually(p, 2*time.Hour, "nothing is left to purge", func() bool { //nolint:contextcheck // It is the test's.
		return p.count("select count(*) from (select from inbox where expires_at <= now() limit 1) x") == 0
	})
	cancel()
	if err := <-done; err != nil {
		p.Error(err)
	}
}

// latencies are those of live traffic.
type latencies struct {
	p50, p99 time.Duration
	rate     float64 // messages a second
}

// traffic handles messages, one after the other by each of four goroutines with a pause
// between them, while do runs.
func (p *purgeRig) traffic(name string, do func(ctx context.Context)) latencies {
	p.Helper()
	const workers, pause = 4, 5 * time.Millisecond
	c, err := inbox.New(p.store, "live", keyfunc.JSON("id"), kit.Effect, &inbox.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		p.Fatal(err)
	}
	ctx, stop := context.WithCancel(p.Context())
	var all [workers][]time.Duration
	var busy sync.WaitGroup
	for w := range workers {
		busy.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				body := fmt.Sprintf(`{"id":"live-%s-%d-%d"}`, name, w, n)
				began := time.Now()
				if _, err := c.Process(context.WithoutCancel(ctx), &broker.Message{Body: []byte(body), Source: fmt.Sprint("kafka:live/", w), Position: broker.At(int64(n)), Time: began}); err != nil {
					p.Errorf("live: %v", err)
					return
				}
				all[w] = append(all[w], time.Since(began))
				waitFor(ctx, pause)
			}
		})
	}
	began := time.Now()
	do(ctx)
	stop()
	busy.Wait()
	took := slices.Concat(all[:]...)
	slices.Sort(took)
	p.live += len(took)
	if len(took) == 0 {
		p.Fatal("no live traffic")
	}
	return latencies{
		p50: took[len(took)/2].Round(10 * time.Microsecond), p99: took[len(took)*99/100].Round(10 * time.Microsecond),
		rate: float64(len(took)) / time.Since(began).Seconds(),
	}
}

// checkLive checks that live traffic has one effect a key.
func (p *purgeRig) checkLive() {
	p.Helper()
	for _, query := range []string{"select count(*) from effects", "select count(distinct key) from effects", "select count(*) from inbox where consumer = 'live'"} {
		if n := p.count(query); n != p.live {
			p.Errorf("%s = %d, want %d", query, n, p.live)
		}
	}
}

func waitFor(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
