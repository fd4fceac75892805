package bench

import (
	"bytes"
	"context"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/farnet"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

// The defaults of -events and -reps for the benchmarks on everyday traffic.
const (
	everydayEvents = 1000
	everydayReps   = 5
)

// BenchmarkEveryday compares each kind of traffic on each driver with a hand-written inbox on the same driver.
func BenchmarkEveryday(b *testing.B) {
	for _, d := range append(slices.Clip(everydayDrivers), queuedOnPgx, outboxOnPgx, behindPgBouncer) {
		b.Run(d.name, func(b *testing.B) {
			server := pgtest.URL(b, envPostgres)
			if d.isMySQL {
				server = servers.OwnMySQL(b).Address
			}
			baseline := d.newShop(b, server)
			ours := baseline
			if *largeFlag {
				ours = d.newShop(b, server)
				ours.grow()
			}
			for _, rtt := range []time.Duration{time.Millisecond, 0} {
				for _, kind := range allTraffic {
					b.Run(rtt.String()+"/"+string(kind), func(b *testing.B) { compareCell(b, d, [2]shop{baseline, ours}, kind, rtt) })
				}
			}
		})
	}
}

func compareCell(b *testing.B, d everydayDriver, shops [2]shop, kind traffic, rtt time.Duration) {
	dial := new(net.Dialer).DialContext
	if rtt > 0 {
		dial = farnet.Dialer(rtt)
	}
	passes := [2]func(events int) []float64{
		d.serve(b, shops[0], dial).start(b, kind, !*largeFlag),
		d.serve(b, shops[1], dial).start(b, kind, false),
	}
	const warmUp = 100
	passes[0](warmUp)
	passes[1](warmUp)
	events := eventsOr(everydayEvents)
	figures := map[string][]float64{}
	results := []*rates{{}, {}}
	require(b, takeTurns(results, repsOr(everydayReps), func(i int) (float64, error) {
		note := func(unit string, value float64) {
			unit = [2]string{"base-", ""}[i] + unit
			figures[unit] = append(figures[unit], value)
		}
		booked := shops[i].bookings()
		serverCPU := shops[i].cpu()
		before := takeSample()
		latencies := passes[i](events)
		after := takeSample()
		note("client-µs", float64((after.cpu-before.cpu).Microseconds())/float64(events))
		note("server-µs", float64((shops[i].cpu()-serverCPU).Microseconds())/float64(events))
		note("B/msg", float64(after.bytes-before.bytes)/float64(events))
		if len(latencies) > 0 {
			note("p50-ms", median(latencies))
		}
		if got := shops[i].bookings() - booked; got != events {
			b.Fatalf("%d bookings for %d events", got, events)
		}
		return float64(events) / after.at.Sub(before.at).Seconds(), nil
	}))
	for unit, values := range figures {
		b.ReportMetric(median(values), unit)
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(results[1].PerSecond, "msg/s")
	b.ReportMetric(results[1].Ratio, "ratio")
	b.Log("range of the ratio:", results[1].rangeText())
}

// Each cell takes the round trips that docs/performance.md states.
//
//nolint:paralleltest // Beside the benchmark's other tests, transactions would be too slow to chain.
func TestEverydayRoundTrips(t *testing.T) {
	want := map[string][]int{ // in the order of allTraffic
		"inboxpgx": {1, 1, 2, 2, 2, 2},
		"stdlib":   {1, 1, 2, 2, 2, 3},
		"pq":       {1, 1, 2, 2, 2, 4},
		"MySQL":    {1, 1, 2, 2, 2, 2},
		"queued":   {1, 1, 2, 2, 2, 2},
		"outbox":   {1, 1, 2, 2, 2, 2},
	}
	for _, d := range append(slices.Clip(everydayDrivers), queuedOnPgx, outboxOnPgx) {
		t.Run(d.name, func(t *testing.T) {
			server := pgtest.URL(t, pgtest.Postgres)
			if d.isMySQL {
				server = mysqltest.Server(t)
			}
			s := d.newShop(t, server)
			for i, kind := range allTraffic {
				t.Run(string(kind), func(t *testing.T) {
					var counter turnCounter
					service := d.serve(t, s, counter.dial)
					service.setCallers(1) // With several, a message of the fed source would sometimes wait.
					service.start(t, kind, false)(200)
					if got := counter.median() - d.handlerTurns; got != want[d.name][i] {
						t.Errorf("%d round trips besides the handler's, want %d", got, want[d.name][i])
					}
				})
			}
		})
	}
}

// turnCounter counts the round trips on the wire, from one booking on a connection to the next.
type turnCounter struct {
	mu     sync.Mutex
	counts []int
}

func (c *turnCounter) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	return &countedConn{Conn: conn, counter: c}, err
}

func (c *turnCounter) median() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	slices.Sort(c.counts)
	return c.counts[len(c.counts)/2]
}

type countedConn struct {
	net.Conn
	counter  *turnCounter
	turns    int
	answered bool
}

func (c *countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.counter.mu.Lock()
	defer c.counter.mu.Unlock()
	c.answered = c.answered || n > 0
	return n, err
}

func (c *countedConn) Write(b []byte) (int, error) {
	c.counter.mu.Lock()
	if c.answered {
		c.turns++
	}
	c.answered = false
	if bytes.Contains(b, []byte(bookingMark)) {
		c.counter.counts = append(c.counter.counts, c.turns)
		c.turns = 0
	}
	c.counter.mu.Unlock()
	return c.Conn.Write(b)
}

func require(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
