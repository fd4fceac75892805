package kit

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// KilledSession is after how long Kafka's group gives up a process that was killed.
const KilledSession = 2 * time.Second

// Bookers are two processes of an example that book orders.
type Bookers struct {
	t        *testing.T
	Pool     *pgxpool.Pool
	distinct int // how many bookings there will be
	Procs    []*Process
}

func NewBookers(t *testing.T, pool *pgxpool.Pool, distinct int, example string, args ...string) *Bookers {
	t.Helper()
	program := Build(t, example)
	b := &Bookers{t: t, Pool: pool, distinct: distinct, Procs: make([]*Process, 2)}
	for i := range b.Procs {
		p := &Process{
			T: t, Path: program, Log: filepath.Join(t.TempDir(), fmt.Sprintf("%d.log", i)),
			Env: []string{"LOG_LEVEL=WARN"}, Args: args,
			// A consumer registers as host:pid when Run has started.
			Ready: func(pid int) bool {
				return Count(t, pool, "select count(*) from inbox_runs where worker like $1", fmt.Sprintf("%%:%d", pid)) > 0
			},
		}
		b.Procs[i] = p
	}
	return b
}

func (b *Bookers) Start() {
	b.t.Helper()
	for _, p := range b.Procs {
		p.Start()
	}
}

// Stop stops them in order.
func (b *Bookers) Stop() {
	b.t.Helper()
	for i, p := range b.Procs {
		if err := p.End(syscall.SIGTERM); err != nil {
			b.t.Errorf("process %d stopped with %v: %s", i, err, p.Tail())
		}
	}
}

func (b *Bookers) Booked() int {
	b.t.Helper()
	if Count(b.t, b.Pool, "select count(*) from pg_tables where tablename = 'bookings'") == 0 {
		return 0
	}
	return Count(b.t, b.Pool, "select count(*) from bookings")
}

// Kill kills each process some times with -9 at random moments, and starts it again
// at once. After each kill it calls after, unless that is nil, with how many there
// were.
func (b *Bookers) Kill(r *rand.Rand, times int, after func(kills int)) {
	b.t.Helper()
	for n := range times * len(b.Procs) {
		p := b.Procs[n%len(b.Procs)]
		// A random moment in the next stretch of the work.
		stretch := b.distinct * 9 / 10 / (times * len(b.Procs))
		at := n*stretch + r.IntN(stretch)
		Eventually(b.t, time.Duration(Sized(2, 10))*time.Minute, fmt.Sprintf("%d of %d bookings; log: %s", at, b.distinct, p.Tail()), func() bool { return b.Booked() > at })
		if err := p.End(syscall.SIGKILL); err == nil {
			b.t.Fatalf("process %d had ended before it was killed: %s", n%len(b.Procs), p.Tail())
		}
		p.Start()
		if after != nil {
			after(n + 1)
		}
	}
}

// CheckBookings checks that every key has exactly one booking and that the inbox
// agrees with it.
func CheckBookings(t *testing.T, pool *pgxpool.Pool, distinct int) {
	t.Helper()
	for query, want := range map[string]int{
		"select count(*) from bookings":                                               distinct,
		"select count(*) from (select distinct order_id, event_type from bookings) b": distinct,
		"select count(*) from inbox where status = 'done'":                            distinct,
		"select count(*) from inbox":                                                  distinct,
		"select count(*) from bookings b join inbox i on i.message_key = b.order_id || '|' || b.event_type and i.source = b.source and i.message_id = b.message_id": distinct,
		"select count(*) from inbox_parked": 0,
		"select count(*) from inbox_guard":  0,
	} {
		if n := Count(t, pool, query); n != want {
			t.Errorf("%s = %d, want %d", query, n, want)
		}
	}
}
