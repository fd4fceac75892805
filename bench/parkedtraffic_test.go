package bench

import (
	"context"
	"io"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver"
	"github.com/riverqueue/river/rivermigrate"
	"golang.org/x/sync/semaphore"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/webhook"
)

// parkingService is the part of anyService that stores events before it books them.
type parkingService interface {
	// startStoreFirst and startRiver are like anyService.start. A pass ends with its last handler.
	startStoreFirst(tb testing.TB) func(events int) []float64
	startRiver(tb testing.TB) func(events int) []float64
	// startEventList returns functions that store new webhook events, in a request each or in one, and return how long that takes.
	startEventList(tb testing.TB) (single, list func(events int) time.Duration)
	// park stores messages as an outage leaves them: the first of each lane is due, and the others wait behind it.
	park(tb testing.TB, messages []*broker.Message)
	// drain runs a consumer on a source with the messages, and returns how long it takes to book that many events.
	drain(tb testing.TB, messages []*broker.Message, events int) time.Duration
}

// countingConsumer has the default settings, and subtracts each run of its handler from left.
func (s *service[Tx]) countingConsumer(tb testing.TB, left *atomic.Int64) *inbox.Consumer[Tx] {
	consumer, err := inbox.New(s.store, consumerName, byOrder, func(ctx context.Context, tx Tx, m *inbox.Message) error {
		defer left.Add(-1)
		return s.bookBody(ctx, tx, m.Body)
	}, &inbox.Config{Logger: silent})
	require(tb, err)
	return consumer
}

func (s *service[Tx]) postAndAwait(tb testing.TB, endpoint http.Handler, left *atomic.Int64) func(int) []float64 {
	post := s.callAtOnce(tb, overHTTP(tb, endpoint))
	return func(events int) []float64 {
		left.Store(int64(events))
		latencies := post(events)
		await(tb, "the handlers", func() bool { return left.Load() <= 0 })
		return latencies
	}
}

func (s *service[Tx]) startStoreFirst(tb testing.TB) func(int) []float64 {
	var left atomic.Int64
	consumer := s.countingConsumer(tb, &left)
	ended := make(chan error, 1)
	go func() { ended <- consumer.RunParked(tb.Context()) }()
	tb.Cleanup(func() { require(tb, <-ended) })
	verifier, err := webhook.GitHub(webhookSecret)
	require(tb, err)
	endpoint, err := webhook.Handler(consumer, verifier, &webhook.Config{Endpoint: "/", StoreFirst: true})
	require(tb, err)
	return s.postAndAwait(tb, endpoint, &left)
}

type riverEvent struct {
	ID   string `river:"unique"`
	Body string
}

func (riverEvent) Kind() string { return "event" }

// riverQueue is River on the pool of a service.
type riverQueue[Tx any] struct {
	driver   riverdriver.Driver[Tx]
	complete func(context.Context, Tx, *river.Job[riverEvent]) (*river.Job[riverEvent], error)
}

func newRiverQueue[Tx any, Driver riverdriver.Driver[Tx]](d Driver) riverQueue[Tx] {
	return riverQueue[Tx]{d, river.JobCompleteTx[Driver, Tx, riverEvent]}
}

// newRiver returns a client that completes each job in the transaction of its handler. It runs up to so many transactions at once.
func (s *service[Tx]) newRiver(tb testing.TB, transactions int64, handle func(ctx context.Context, tx Tx, body []byte) error) *river.Client[Tx] {
	migrator, err := rivermigrate.New(s.river.driver, &rivermigrate.Config{Logger: silent})
	require(tb, err)
	_, err = migrator.Migrate(tb.Context(), rivermigrate.DirectionUp, nil)
	require(tb, err)
	workers := river.NewWorkers()
	open := semaphore.NewWeighted(transactions) // Fewer workers would instead leave River waiting for its fetches.
	river.AddWorker(workers, river.WorkFunc(func(ctx context.Context, job *river.Job[riverEvent]) error {
		if err := open.Acquire(ctx, 1); err != nil {
			return err
		}
		defer open.Release(1)
		return s.transact(ctx, func(tx Tx) error {
			if err := handle(ctx, tx, []byte(job.Args.Body)); err != nil {
				return err
			}
			_, err := s.river.complete(ctx, tx, job)
			return err
		})
	}))
	// With its default intervals, River would run at most 1,000 jobs a second.
	client, err := river.NewClient(s.river.driver, &river.Config{
		Workers: workers, Queues: map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: 100}},
		FetchCooldown: 5 * time.Millisecond, FetchPollInterval: 20 * time.Millisecond, Logger: silent,
	})
	require(tb, err)
	return client
}

func (s *service[Tx]) startRiver(tb testing.TB) func(int) []float64 {
	var left atomic.Int64
	client := s.newRiver(tb, everydayPool, func(ctx context.Context, tx Tx, body []byte) error {
		defer left.Add(-1)
		return s.bookBody(ctx, tx, body)
	})
	require(tb, client.Start(tb.Context()))
	tb.Cleanup(func() { <-client.Stopped() })
	return s.postAndAwait(tb, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // A part of it has another signature.
		if signatureOf(body) != r.Header.Get("X-Hub-Signature-256") {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		event := riverEvent{ID: r.Header.Get("X-GitHub-Delivery"), Body: string(body)}
		_, err := client.Insert(r.Context(), event, &river.InsertOpts{UniqueOpts: river.UniqueOpts{ByArgs: true}})
		answerBooking(w, r, err)
	}), &left)
}

func (s *service[Tx]) park(tb testing.TB, messages []*broker.Message) {
	ctx := tb.Context()
	blocked := map[string]bool{}
	for chunk := range slices.Chunk(messages, 1000) {
		batch, err := s.store.Begin(ctx, nil, driver.BeginOptions{LockTimeout: time.Second})
		require(tb, err)
		for _, m := range chunk {
			p := driver.Parked{
				Consumer: consumerName, MessageKey: m.ID + "|paid",
				Message: m, Lane: string(m.Key), State: driver.ParkedRetry, Reason: inbox.ReasonFailed, Attempts: 1,
			}
			if blocked[p.Lane] {
				p.State = driver.ParkedWaiting
				p.Reason = inbox.ReasonWaiting
				p.Attempts = 0
			}
			blocked[p.Lane] = p.Lane != ""
			require(tb, batch.Park(ctx, -1, p))
		}
		require(tb, batch.Commit(ctx))
	}
}

func (s *service[Tx]) drain(tb testing.TB, messages []*broker.Message, events int) time.Duration {
	var left atomic.Int64
	left.Store(int64(events))
	consumer := s.countingConsumer(tb, &left)
	ctx, stop := context.WithCancel(tb.Context())
	defer stop()
	ended := make(chan error, 1)
	start := time.Now()
	go func() { ended <- consumer.Run(ctx, &sliceSource{messages}) }()
	await(tb, "the handlers", func() bool { return left.Load() <= 0 })
	took := time.Since(start)
	stop()
	require(tb, <-ended)
	return took
}

// sliceSource delivers each message once, in the lane of its key. Its cost does not depend on the length of the backlog.
type sliceSource struct{ left []*broker.Message }

func (s *sliceSource) Receive(ctx context.Context, most int) (deliveries []*broker.Delivery, err error) {
	if len(s.left) == 0 {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	for _, m := range s.left[:min(most, len(s.left))] {
		deliveries = append(deliveries, broker.NewDelivery(context.WithoutCancel(ctx), m, string(m.Key), s))
	}
	s.left = s.left[len(deliveries):]
	return deliveries, nil
}

func (*sliceSource) Ack(context.Context, *broker.Delivery) error                 { return nil }
func (*sliceSource) Nack(context.Context, *broker.Delivery, time.Duration) error { return nil }
func (*sliceSource) Close(context.Context) error                                 { return nil }
