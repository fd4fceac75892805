package bench

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/keyfunc"
)

const (
	// idleWarmUp outlasts the checks at the start and the first, faster heartbeats.
	idleWarmUp = 20 * time.Second
	idlePass   = 2 * time.Minute
)

// BenchmarkIdleCost counts what processes with the default settings send while no message arrives. The driver's tracer counts
// statements, including BEGIN and COMMIT. The server's transaction ids count the writing transactions, so nothing else
// may use the server.
func BenchmarkIdleCost(b *testing.B) {
	for _, c := range []struct{ processes, consumers, relays int }{{1, 1, 0}, {1, 50, 0}, {1, 0, 1}, {3, 5, 1}} {
		b.Run(fmt.Sprintf("processes=%d/consumers=%d/relays=%d", c.processes, c.consumers, c.relays), func(b *testing.B) {
			d := scratchDatabase(b)
			var statements statementCounter
			for range c.processes {
				startIdleProcess(b, d, &statements, c.consumers, c.relays)
			}
			read := func() (sent, written int64) {
				fatalIf(b, d.admin.QueryRow(b.Context(), "select pg_snapshot_xmax(pg_current_snapshot())::text::bigint").Scan(&written))
				return statements.Load(), written
			}
			retry.Sleep(b.Context(), idleWarmUp)
			sentBefore, writtenBefore := read()
			length := max(*timeFlag, idlePass)
			retry.Sleep(b.Context(), length)
			sent, written := read()
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(float64(sent-sentBefore)/length.Minutes(), "statements/min")
			b.ReportMetric(float64(written-writtenBefore)/length.Minutes(), "writes/min")
		})
	}
}

// startIdleProcess has a pool and a store of its own, as a process does.
func startIdleProcess(b *testing.B, d *database, statements *statementCounter, consumers, relays int) {
	config := d.admin.Config()
	config.ConnConfig.Tracer = statements
	config.MaxConns = 10
	pool, err := pgxpool.NewWithConfig(b.Context(), config)
	fatalIf(b, err)
	b.Cleanup(pool.Close)
	store, err := inboxpgx.New(pool)
	fatalIf(b, err)
	nothing := func(context.Context, pgx.Tx, *inbox.Message) error { return nil }
	for n := range consumers {
		name := fmt.Sprint("consumer", n)
		consumer, err := inbox.New(store, name, keyfunc.JSON("id"), nothing, &inbox.Config{Logger: warnings})
		fatalIf(b, err)
		runInBackground(b, func(ctx context.Context) error { return consumer.Run(ctx, memory.New(name, nil).Source()) })
	}
	for range relays {
		box, err := newOutbox(pool)
		fatalIf(b, err)
		publishers := map[string]broker.Publisher{destination: memory.New(destination, nil).Publisher()}
		runInBackground(b, func(ctx context.Context) error { return box.Run(ctx, publishers) })
	}
}
