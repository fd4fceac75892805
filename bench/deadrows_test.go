package bench

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/outbox"
)

const (
	deadRows = 360_000
	// A pass lasts at least deadRowsPass, after a warm-up that is not measured.
	deadRowsPass   = 20 * time.Second
	deadRowsWarmUp = 3 * time.Second
)

// BenchmarkDeadRows publishes steady traffic while an open snapshot keeps the rows of earlier messages. It reports the
// server's CPU time for each message, which includes adding it, and the time from the commit to the publisher.
// Autovacuum is off for the table, because it could remove nothing.
func BenchmarkDeadRows(b *testing.B) {
	for _, c := range []struct {
		dead, perSecond int
		rtt             time.Duration
	}{{deadRows, 2, 0}, {deadRows, 10, 0}, {deadRows, 100, 0}, {0, 10, 0}, {0, 10, 10 * time.Millisecond}} {
		b.Run(fmt.Sprintf("dead=%d/rate=%d/rtt=%v", c.dead, c.perSecond, c.rtt), func(b *testing.B) {
			d := scratchDatabase(b)
			d.rtt = c.rtt
			keepDeadRows(b, d, c.dead)
			traffic := startSteadyTraffic(b, d)
			traffic.send(b, c.perSecond, deadRowsWarmUp)
			before, err := d.serverCPU(b.Context())
			fatalIf(b, err)
			if before == 0 {
				b.Skip("the server's processes are not visible")
			}
			latencies := traffic.send(b, c.perSecond, max(*timeFlag, deadRowsPass))
			after, err := d.serverCPU(b.Context())
			fatalIf(b, err)
			slices.Sort(latencies)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric((after-before).Seconds()*1000/float64(len(latencies)), "server-ms/msg")
			b.ReportMetric(median(latencies), "p50-ms")
			b.ReportMetric(slices.Max(latencies), "max-ms")
		})
	}
}

func fatalIf(b *testing.B, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func scratchDatabase(b *testing.B) *database {
	d, err := makeDatabase(b.Context(), pgtest.URL(b, envPostgres), "bench_"+strconv.FormatInt(time.Now().UnixNano(), 36))
	fatalIf(b, err)
	b.Cleanup(func() { d.drop(b.Context()) })
	return d
}

// runInBackground calls run in the background.
func runInBackground(b *testing.B, run func(context.Context) error) {
	ctx, cancel := context.WithCancel(b.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := run(ctx); err != nil {
			b.Error(err)
		}
	})
	b.Cleanup(func() {
		cancel()
		running.Wait()
	})
}

func keepDeadRows(b *testing.B, d *database, rows int) {
	if rows == 0 {
		return
	}
	ctx := b.Context()
	snapshot, err := pgx.Connect(ctx, d.url)
	fatalIf(b, err)
	b.Cleanup(func() { _ = snapshot.Close(context.WithoutCancel(ctx)) })
	_, err = snapshot.Exec(ctx, "begin isolation level repeatable read; select 1")
	fatalIf(b, err)
	for _, statement := range []string{
		"alter table inbox_outbox set (autovacuum_enabled = false)",
		fmt.Sprintf(`insert into inbox_outbox (destination, lane, message_id, body, created_at)
select '%s', n, md5(n::text), '%s', now() from generate_series(1, %d) as n`, destination, strings.Repeat("x", 200), rows),
		"delete from inbox_outbox",
		"vacuum analyze inbox_outbox",
		"checkpoint",
	} {
		_, err := d.admin.Exec(ctx, statement)
		fatalIf(b, err)
	}
}

// steadyTraffic adds messages through the Outbox that relays them. It is also the publisher.
type steadyTraffic struct {
	database *database
	box      *outbox.Outbox[pgx.Tx]
	sent     int

	mu        sync.Mutex
	published map[string]time.Time // by key
}

func startSteadyTraffic(b *testing.B, d *database) *steadyTraffic {
	pool, err := d.connect(b.Context(), 4)
	fatalIf(b, err)
	b.Cleanup(pool.Close)
	box, err := newOutbox(pool)
	fatalIf(b, err)
	s := &steadyTraffic{database: d, box: box, published: map[string]time.Time{}}
	runInBackground(b, func(ctx context.Context) error { return box.Run(ctx, map[string]broker.Publisher{destination: s}) })
	return s
}

func (s *steadyTraffic) Publish(_ context.Context, messages ...*broker.Message) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range messages {
		s.published[string(m.Key)] = time.Now()
	}
	return nil
}

// send returns the latencies in milliseconds, when all messages are published.
func (s *steadyTraffic) send(b *testing.B, perSecond int, length time.Duration) (latencies []float64) {
	ctx := b.Context()
	committed := map[string]time.Time{}
	started := time.Now()
	for at := time.Duration(0); at < length; at += time.Second / time.Duration(perSecond) {
		retry.Sleep(ctx, at-time.Since(started))
		s.sent++
		key := strconv.Itoa(s.sent)
		fatalIf(b, pgx.BeginFunc(ctx, s.database.admin, func(tx pgx.Tx) error {
			return s.box.Add(ctx, tx, outbox.Message{Destination: destination, Key: []byte(key), Body: make([]byte, 200)})
		}))
		committed[key] = time.Now()
	}
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); retry.Sleep(ctx, 10*time.Millisecond) {
		s.mu.Lock()
		if len(s.published) == s.sent {
			for key, at := range committed {
				latencies = append(latencies, s.published[key].Sub(at).Seconds()*1000)
			}
		}
		s.mu.Unlock()
		if latencies != nil {
			return latencies
		}
	}
	b.Fatal("the relay has not published every message")
	return nil
}
