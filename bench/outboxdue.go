package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/kafka"
)

// loadScheduled replaces the scheduled messages with the given number of rows, which are due from tomorrow on.
func (b *outboxBench) loadScheduled(ctx context.Context, rows int) error {
	if _, err := b.admin.Exec(ctx, "truncate inbox_scheduled"); err != nil {
		return err
	}
	_, err := b.admin.Exec(ctx, `insert into inbox_scheduled (destination, lane, message_id, broker_key, body, created_at, due_at)
select $1, n, gen_random_uuid(), int8send(n), convert_to(repeat('x', $3), 'UTF8'), now(), now() + interval '1 day' + random() * interval '30 days'
from generate_series(1, $2::bigint) as n`, destination, rows, bodySize)
	return err
}

// measureDue prints the time from a message's due time to the broker's confirm, beside many scheduled rows.
// It compares this machine's clock with the database's.
func (b *outboxBench) measureDue(ctx context.Context, o *outboxOptions) error {
	if err := b.loadScheduled(ctx, o.large); err != nil {
		return err
	}
	fmt.Fprintf(b.out, "\n%-22s %9s %11s %11s\n", "due to confirm", "samples", "p50", "p99")
	for i, title := range []string{"idle relay", "behind a backlog"} {
		latencies, err := b.sendDue(ctx, o.samples, i*o.large)
		if err != nil {
			return fmt.Errorf("%s: %w", title, err)
		}
		b.writePercentiles(title, latencies)
	}
	return b.loadScheduled(ctx, 0)
}

// sendDue relays a backlog and samples that become due within five seconds. It returns their latencies in milliseconds.
func (b *outboxBench) sendDue(ctx context.Context, samples, behind int) (latencies []float64, err error) {
	ctx, stop := context.WithTimeout(ctx, stepTimeout)
	defer stop()
	t, err := b.makeReadyTopic(ctx)
	if err != nil {
		return nil, err
	}
	defer t.remove(ctx)
	box, err := newOutbox(b.admin)
	if err == nil {
		err = loadOutbox(ctx, b.admin, "", backlog(behind, false))
	}
	if err == nil {
		err = b.settle(ctx)
	}
	if err != nil {
		return nil, err
	}
	p, err := kafka.OpenPublisher(ctx, t.brokers, t.name, &kafka.PublisherConfig{Logger: warnings})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, p.Close(context.WithoutCancel(ctx))) }()
	timed := &duePublisher{Publisher: p, due: map[string]time.Time{}, done: stop}
	if err := pgx.BeginFunc(ctx, b.admin, func(tx pgx.Tx) error {
		for i, m := range slices.Concat(slices.Collect(backlog(samples, false))...) {
			m.Key = fmt.Append(nil, "due ", i)
			at := time.Now().Add(time.Second + rand.N(4*time.Second))
			id, err := box.Schedule(ctx, tx, at, m)
			if err != nil {
				return err
			}
			timed.due[id] = at
		}
		return nil
	}); err != nil {
		return nil, err
	}
	if err := box.Run(ctx, map[string]broker.Publisher{destination: timed}); err != nil || len(timed.due) > 0 {
		return nil, errors.Join(fmt.Errorf("%d due messages were not confirmed", len(timed.due)), err)
	}
	_, err = b.admin.Exec(context.WithoutCancel(ctx), pgxRelay.clear)
	return timed.latencies, err
}

// duePublisher times the messages in due, and calls done after the last one.
type duePublisher struct {
	broker.Publisher
	done func()

	mu        sync.Mutex
	due       map[string]time.Time // by id
	latencies []float64
}

func (p *duePublisher) Publish(ctx context.Context, messages ...*broker.Message) error {
	if err := p.Publisher.Publish(ctx, messages...); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range messages {
		if at, ok := p.due[m.ID]; ok {
			p.latencies = append(p.latencies, time.Since(at).Seconds()*1000)
			delete(p.due, m.ID)
		}
	}
	if len(p.due) == 0 {
		p.done()
	}
	return nil
}
