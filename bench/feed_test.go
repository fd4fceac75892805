package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
)

const (
	feedCallers  = 8
	feedMessages = 2000
)

// BenchmarkFedSource compares the fed source with the memory source, through a consumer with the default
// Config. One iteration is a pass of each, in alternating order. All figures are medians.
func BenchmarkFedSource(b *testing.B) {
	pool := pgtest.Schema(b, pgtest.URL(b, "ACKAFTER_TEST_POSTGRES_DURABLE")).Pool(b, nil)
	if _, err := pool.Exec(b.Context(), "create table effects (id text)"); err != nil {
		b.Fatal(err)
	}
	all := map[string][]float64{}
	note := func(unit string, value float64) { all[unit] = append(all[unit], value) }
	sources := map[string]func([]*broker.Message) broker.Source{"fed": fedSourceOf, "memory": memorySourceOf}
	order := [2]string{"fed", "memory"}
	for b.Loop() {
		rates := map[string]float64{}
		for _, name := range order {
			f := measureSource(b, pool, sources[name])
			rates[name] = f.perSecond
			note(name+"-msg/s", f.perSecond)
			note(name+"-B/msg", f.allocatedPerMessage)
			note(name+"-retained-B", f.retained)
		}
		note("fed/memory", rates["fed"]/rates["memory"])
		order[0], order[1] = order[1], order[0]
	}
	for unit, values := range all {
		b.ReportMetric(median(values), unit)
	}
}

func memorySourceOf(messages []*broker.Message) broker.Source {
	q := memory.New("orders", nil)
	q.Publish(messages...)
	return q.Source()
}

func fedSourceOf(messages []*broker.Message) broker.Source {
	return broker.NewFedSource(func(ctx context.Context, feed *broker.Feed) error {
		var callers sync.WaitGroup
		for first := range feedCallers {
			callers.Go(func() {
				for i := first; i < len(messages); i += feedCallers {
					if feed.Deliver(ctx, messages[i], string(messages[i].Key)) != nil {
						return
					}
				}
			})
		}
		callers.Wait()
		<-ctx.Done()
		return nil
	}, nil)
}

type sourceFigures struct {
	perSecond           float64
	allocatedPerMessage float64
	retained            float64 // growth of the live heap, with the source still open
}

// outcomeCount calls reached at the last message of a pass.
type outcomeCount struct {
	n       atomic.Int64
	reached func()
}

func (c *outcomeCount) OnOutcome(context.Context, inbox.OutcomeEvent) {
	if c.n.Add(1) == feedMessages {
		c.reached()
	}
}

func measureSource(b *testing.B, pool *pgxpool.Pool, open func([]*broker.Message) broker.Source) (f sourceFigures) {
	must := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	ctx, stop := context.WithTimeout(b.Context(), time.Minute)
	defer stop()
	_, err := pool.Exec(ctx, "truncate effects, inbox")
	must(err)
	store, err := inboxpgx.New(pool)
	must(err)
	count := &outcomeCount{}
	consumer, err := inbox.New(store, consumerName, byOrder, func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		_, err := tx.Exec(ctx, "insert into effects values ($1)", m.MessageKey)
		return err
	}, &inbox.Config{Logger: silent, Hooks: []inbox.Hook{count}})
	must(err)
	source := open(randomOrders())

	before := memoryAfterGC()
	start := time.Now()
	count.reached = func() {
		f.perSecond = feedMessages / time.Since(start).Seconds()
		after := memoryAfterGC()
		f.allocatedPerMessage = float64(after.TotalAlloc-before.TotalAlloc) / feedMessages
		f.retained = float64(after.HeapAlloc) - float64(before.HeapAlloc)
		stop()
	}
	must(consumer.Run(ctx, source))
	var effects int
	must(pool.QueryRow(b.Context(), "select count(*) from effects").Scan(&effects))
	if effects != feedMessages {
		b.Fatalf("%d effects, want %d", effects, feedMessages)
	}
	return f
}

// randomOrders sets the fields that the memory source would set, so that both sources cause the same rows.
func randomOrders() []*broker.Message {
	messages := make([]*broker.Message, feedMessages)
	for i := range messages {
		id := rand.Text()
		messages[i] = &broker.Message{
			ID: "orders/" + strconv.Itoa(i), Source: "memory:orders", Position: broker.At(int64(i)), Time: time.Now(),
			Key: []byte(id), Body: fmt.Appendf(nil, `{"orderId":%q,"eventType":"paid"}`, id),
		}
	}
	return messages
}

func memoryAfterGC() (stats runtime.MemStats) {
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return stats
}
