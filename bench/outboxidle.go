package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/outbox"
)

// statementCounter is a pgx tracer that counts statements, including those of batches.
type statementCounter struct{ atomic.Int64 }

func (*statementCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (*statementCounter) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}

func (c *statementCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) { c.Add(1) }

func (c *statementCounter) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {
	c.Add(1)
}

func (*statementCounter) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}

// measureIdle prints the latency of sparse messages, and the statements of a relay that has no work.
func (b *outboxBench) measureIdle(ctx context.Context, o *outboxOptions) (err error) {
	t, err := b.makeReadyTopic(ctx)
	if err != nil {
		return err
	}
	defer t.remove(ctx)
	var statements statementCounter
	config := b.admin.Config()
	config.ConnConfig.Tracer = &statements
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()
	box, err := newOutbox(pool)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	confirms, ended := make(chan time.Time, 2*o.samples+2), make(chan error, 1)
	go func() {
		defer stop()
		ended <- relayToKafka(ctx, box, &relayJob{topic: t, start: func() {}, confirmed: func(int) { confirms <- time.Now() }})
	}()
	defer func() { stop(); err = errors.Join(err, <-ended) }()

	prompt, late, err := b.sendSparsely(ctx, box, o.samples, confirms)
	if err != nil {
		return err
	}
	if err := t.requireIDs(ctx, outbox.HeaderID, o.samples+1); err != nil {
		return err
	}
	before := statements.Load()
	if !retry.Sleep(ctx, o.idle) {
		return ctx.Err()
	}
	fmt.Fprintf(b.out, "\n%-22s %9s %11s %11s\n", "commit to confirm", "samples", "p50", "p99")
	b.writePercentiles("all", slices.Concat(prompt, late))
	b.writePercentiles("prompt commit", prompt)
	b.writePercentiles("late commit", late)
	fmt.Fprintf(b.out, "idle relay: %.2f statements/s\n", float64(statements.Load()-before)/o.idle.Seconds())
	return nil
}

// sendSparsely adds one message at a time, up to 600 ms after the previous confirm, and returns the
// latencies in milliseconds. Every fourth transaction commits late: 100 to 500 ms after Add. An extra
// first message opens the connections.
func (b *outboxBench) sendSparsely(ctx context.Context, box *outbox.Outbox[pgx.Tx], samples int, confirms <-chan time.Time) (prompt, late []float64, err error) {
	for i, m := range slices.Concat(slices.Collect(backlog(samples+1, false))...) {
		retry.Sleep(ctx, rand.N(600*time.Millisecond))
		into := &prompt
		if err := pgx.BeginFunc(ctx, b.admin, func(tx pgx.Tx) error {
			err := box.Add(ctx, tx, m)
			if i%4 == 1 {
				into = &late
				retry.Sleep(ctx, 100*time.Millisecond+rand.N(400*time.Millisecond))
			}
			return err
		}); err != nil {
			return nil, nil, err
		}
		committed := time.Now()
		select {
		case confirmed := <-confirms:
			if i > 0 {
				*into = append(*into, confirmed.Sub(committed).Seconds()*1000)
			}
		case <-time.After(kafkaTimeout):
			return nil, nil, fmt.Errorf("message %d was not confirmed within %v", i, kafkaTimeout)
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		}
	}
	return prompt, late, nil
}

func (b *outboxBench) writePercentiles(title string, ms []float64) {
	if slices.Sort(ms); len(ms) > 0 {
		fmt.Fprintf(b.out, "%-22s %9d %11s %11s\n", title, len(ms), milli(median(ms)), milli(ms[(len(ms)*99-1)/100]))
	}
}
