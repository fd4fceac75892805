package bench

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"iter"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/outbox"
)

// contender is an implementation of an outbox.
type contender struct {
	// load stores a backlog for a topic, and clear is the SQL that removes what is left of it.
	load  func(ctx context.Context, pool *pgxpool.Pool, topic string, chunks iter.Seq[[]outbox.Message]) error
	clear string
	// run relays until ctx ends.
	run      func(ctx context.Context, j *relayJob) error
	idHeader string
}

// relayJob is what a relay gets.
type relayJob struct {
	pool  *pgxpool.Pool
	topic *topic
	// start is called after the setup, and confirmed whenever the broker has confirmed messages.
	start     func()
	confirmed func(messages int)
}

var (
	pgxRelay = contender{load: loadOutbox, clear: "truncate inbox_outbox", run: relayPgx, idHeader: outbox.HeaderID}
	sqlRelay = contender{load: loadOutbox, clear: "truncate inbox_outbox", run: relaySQL, idHeader: outbox.HeaderID}

	warnings = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
)

// timeRelay returns the time from a relay's start until the broker has confirmed the messages.
func timeRelay(ctx context.Context, c contender, url string, t *topic, messages int) (time.Duration, error) {
	pool, err := (&database{url: url}).connect(ctx, 4)
	if err != nil {
		return 0, err
	}
	defer pool.Close()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var started time.Time
	var confirmed, took atomic.Int64
	err = c.run(ctx, &relayJob{pool: pool, topic: t, start: func() { started = time.Now() }, confirmed: func(n int) {
		if confirmed.Add(int64(n)) >= int64(messages) {
			took.CompareAndSwap(0, int64(time.Since(started)))
			stop()
		}
	}})
	if took.Load() == 0 {
		return 0, errors.Join(errors.New("the relay ended before the backlog did"), err, ctx.Err())
	}
	return time.Duration(took.Load()), err
}

// relayAsChild drains a backlog, and prints the time and this process's peak memory.
func relayAsChild(ctx context.Context, of *childJob, out io.Writer) error {
	t := openTopic(of.Brokers, of.Topic)
	defer t.close()
	took, err := timeRelay(ctx, pgxRelay, of.Postgres, t, of.Events)
	return errors.Join(err, json.NewEncoder(out).Encode(childResult{Took: took, Peak: peakMemory()}))
}

func newOutbox(pool *pgxpool.Pool) (*outbox.Outbox[pgx.Tx], error) {
	store, err := inboxpgx.New(pool)
	if err != nil {
		return nil, err
	}
	return outbox.New(store, &outbox.Config{Logger: warnings})
}

func loadOutbox(ctx context.Context, pool *pgxpool.Pool, _ string, chunks iter.Seq[[]outbox.Message]) error {
	box, err := newOutbox(pool)
	if err != nil {
		return err
	}
	for chunk := range chunks {
		if err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return box.Add(ctx, tx, chunk...) }); err != nil {
			return err
		}
	}
	return nil
}

func relayPgx(ctx context.Context, j *relayJob) error {
	box, err := newOutbox(j.pool)
	if err != nil {
		return err
	}
	return relayToKafka(ctx, box, j)
}

func relaySQL(ctx context.Context, j *relayJob) error {
	db := openSQL(&job{pool: j.pool})
	defer func() { _ = db.Close() }()
	store, err := inboxsql.New(db) //nolint:contextcheck // It knows this driver and asks the database nothing.
	if err != nil {
		return err
	}
	box, err := outbox.New(store, &outbox.Config{Logger: warnings})
	if err != nil {
		return err
	}
	return relayToKafka(ctx, box, j)
}

func relayToKafka[Tx any](ctx context.Context, box *outbox.Outbox[Tx], j *relayJob) error {
	p, err := kafka.OpenPublisher(ctx, j.topic.brokers, j.topic.name, &kafka.PublisherConfig{Logger: warnings})
	if err != nil {
		return err
	}
	j.start()
	err = box.Run(ctx, map[string]broker.Publisher{destination: countedPublisher{p, j}})
	return errors.Join(err, p.Close(context.WithoutCancel(ctx)))
}

// countedPublisher reports confirmed messages to its job.
type countedPublisher struct {
	broker.Publisher
	job *relayJob
}

func (p countedPublisher) Publish(ctx context.Context, messages ...*broker.Message) error {
	err := p.Publisher.Publish(ctx, messages...)
	if err == nil {
		p.job.confirmed(len(messages))
	} else if partial, ok := errors.AsType[broker.PartialError](err); ok && len(partial.Unconfirmed()) > 0 {
		p.job.confirmed(len(messages) - len(partial.Unconfirmed()))
	}
	return err
}
