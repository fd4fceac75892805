package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/riverqueue/river"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/retry"
)

// jobService is the part of anyService that books events in jobs.
type jobService interface {
	newJobs(tb testing.TB, onRiver bool) *jobQueue
}

// jobQueue is ackafter's or River's.
type jobQueue struct {
	// commit stores a job for each of so many new events in one transaction. A positive delay makes them timers.
	commit func(events int, delay time.Duration)
	// start runs the jobs until stop is called.
	start func() (stop func())

	left    atomic.Int64              // each run of the handler subtracts one
	started atomic.Pointer[time.Time] // of the last run
}

func (s *service[Tx]) newJobs(tb testing.TB, onRiver bool) *jobQueue {
	q := &jobQueue{}
	book := s.bookBody
	if !onRiver {
		book = s.newBooker(tb)
	}
	handle := func(ctx context.Context, tx Tx, body []byte) error {
		q.started.Store(new(time.Now()))
		defer q.left.Add(-1)
		return book(ctx, tx, body)
	}
	var add func(ctx context.Context, tx Tx, id string, body []byte, delay time.Duration) error
	if onRiver {
		client := s.newRiver(tb, atOnce, handle)
		add = func(ctx context.Context, tx Tx, id string, body []byte, delay time.Duration) error {
			var options river.InsertOpts
			if delay > 0 {
				options.ScheduledAt = time.Now().Add(delay)
			}
			_, err := client.InsertTx(ctx, tx, riverEvent{ID: id, Body: string(body)}, &options)
			return err
		}
		q.start = func() func() {
			require(tb, client.Start(tb.Context()))
			return func() { require(tb, client.Stop(tb.Context())) }
		}
	} else {
		var job *ackafter.Job[Tx, json.RawMessage]
		newApp := func() *ackafter.App[Tx] {
			app, err := ackafter.New(s.store, &ackafter.Config{Logger: silent})
			require(tb, err)
			job = app.Job(consumerName, func(ctx context.Context, tx Tx, _ *inbox.Message, body json.RawMessage) error {
				return handle(ctx, tx, body)
			}, nil)
			return app
		}
		newApp()
		add = func(ctx context.Context, tx Tx, id string, body []byte, delay time.Duration) error {
			if delay > 0 {
				return job.After(ctx, tx, "", id, delay, body)
			}
			return job.Add(ctx, tx, body)
		}
		q.start = func() func() {
			app, ended := newApp(), make(chan error, 1)
			ctx, cancel := context.WithCancel(tb.Context())
			go func() { ended <- app.Run(ctx) }()
			return func() {
				cancel()
				require(tb, <-ended)
			}
		}
	}
	q.commit = func(events int, delay time.Duration) {
		require(tb, s.transact(tb.Context(), func(tx Tx) error {
			for _, m := range newOrders(events) {
				if err := add(tb.Context(), tx, m.ID, m.Body, delay); err != nil {
					return err
				}
			}
			return nil
		}))
	}
	return q
}

func (q *jobQueue) await(tb testing.TB) {
	await(tb, "the handlers", func() bool { return q.left.Load() <= 0 })
}

// drain commits jobs at once, and returns the time from that commit until the last handler.
func (q *jobQueue) drain(tb testing.TB, events int) time.Duration {
	q.left.Store(int64(events))
	q.commit(events, 0)
	committed := time.Now()
	q.await(tb)
	return time.Since(committed)
}

// follow has four clients commit single jobs, and returns the time from the first until the last handler.
func (q *jobQueue) follow(tb testing.TB, events int) time.Duration {
	q.left.Store(int64(events))
	start := time.Now()
	var clients sync.WaitGroup
	for client := range atOnce {
		clients.Go(func() {
			for i := client; i < events; i += atOnce {
				q.commit(1, 0)
			}
		})
	}
	clients.Wait()
	q.await(tb)
	return time.Since(start)
}

// latency returns the milliseconds from the commit of a single job, or from its due time, to the start of its handler.
func (q *jobQueue) latency(tb testing.TB, delay time.Duration) float64 {
	q.left.Store(1)
	q.commit(1, delay)
	due := time.Now().Add(delay)
	q.await(tb)
	return q.started.Load().Sub(due).Seconds() * 1000
}

// BenchmarkJobs compares jobs with River's, beside timers that are due tomorrow. Only one of the two runs at a time.
func BenchmarkJobs(b *testing.B) {
	onEachDriver(b, append(slices.Clip(everydayDrivers), queuedOnPgx), func(b *testing.B, d everydayDriver, server string, dial dialFunc) {
		if d.isMySQL {
			b.Skip("River has no driver for MySQL")
		}
		for _, timers := range []int{1000, 100_000} {
			b.Run(fmt.Sprint("timers=", timers), func(b *testing.B) {
				shops := [2]shop{d.newShop(b, server), d.newShop(b, server)}
				var queues [2]*jobQueue
				for i, s := range shops {
					d.open(b, s, new(net.Dialer).DialContext).newJobs(b, i == 0).commit(timers, 24*time.Hour)
					queues[i] = d.serve(b, s, dial).newJobs(b, i == 0)
				}
				for _, pass := range []struct {
					name string
					run  func(*jobQueue, testing.TB, int) time.Duration
				}{{"backlog", (*jobQueue).drain}, {"live", (*jobQueue).follow}} {
					b.Run(pass.name, func(b *testing.B) {
						compareRates(b, shops, func(i int) time.Duration {
							defer queues[i].start()()
							return pass.run(queues[i], b, eventsOr(everydayEvents))
						})
					})
				}
				b.Run("latency", func(b *testing.B) { reportJobLatency(b, queues[1]) })
			})
		}
	})
}

func reportJobLatency(b *testing.B, q *jobQueue) {
	const samples, idle = 20, 300 * time.Millisecond
	defer q.start()()
	q.latency(b, 0) // It includes the start.
	var added, timers []float64
	for i := range samples {
		retry.Sleep(b.Context(), idle)
		added = append(added, q.latency(b, 0))
		timers = append(timers, q.latency(b, idle+time.Duration(i)*25*time.Millisecond))
	}
	b.ReportMetric(0, "ns/op")
	for name, ms := range map[string][]float64{"added": added, "timer": timers} {
		slices.Sort(ms)
		b.ReportMetric(median(ms), name+"-p50-ms")
		b.ReportMetric(ms[len(ms)-1], name+"-max-ms")
	}
}
