package bench

import (
	"context"
	"io"
	"os"
	"testing"
	"time"

	"github.com/ackafter/ackafter/integration_test/servers"
)

// These benchmarks compare many contestants in one run, and so print tables instead of metrics.

const tableReps = 7

// BenchmarkContestants drains a backlog with each contestant.
func BenchmarkContestants(b *testing.B) {
	o := options{
		events: eventsOr(40_000), reps: repsOr(tableReps), only: selected(b, passNames(chains())), profile: *profileFlag,
		latency: *latencyFlag, rtt: *rttFlag, memory: *memoryFlag, onePartition: *onePartitionFlag,
	}
	if o.events < minEvents {
		b.Fatalf("-events = %d: must be at least %d", o.events, minEvents)
	}
	s := testServers(b)
	for _, c := range choose(chains(), o.only) {
		switch c.server {
		case onRabbitMQ:
			s.rabbitmq = servers.RabbitMQ(b).URL
		case onSQS:
			s.sqs = servers.SQS(b)
		}
	}
	for b.Loop() {
		r, err := measure(b.Context(), s, o, chains(), os.Stderr)
		require(b, err)
		require(b, r.writeTable(os.Stdout))
	}
}

// BenchmarkRollingRestart counts the late messages of both Kafka sources.
func BenchmarkRollingRestart(b *testing.B) { printTimed(b, measureRolling) }

// BenchmarkBacklogMemory compares their memory on a backlog in many partitions.
func BenchmarkBacklogMemory(b *testing.B) { printTimed(b, measureBacklog) }

// BenchmarkRequests compares the modes of the Idempotency-Key middleware with an endpoint without keys.
func BenchmarkRequests(b *testing.B) { printTimed(b, measureRequests) }

type table interface{ writeTable(w io.Writer) error }

func printTimed[T table](b *testing.B, measure func(context.Context, addresses, timedOptions) (T, error)) {
	if *timeFlag <= 0 {
		b.Fatalf("-time = %v: must be positive", *timeFlag)
	}
	s := testServers(b)
	for b.Loop() {
		r, err := measure(b.Context(), s, timedOptions{time: *timeFlag, reps: repsOr(tableReps)})
		require(b, err)
		require(b, r.writeTable(os.Stdout))
	}
}

// BenchmarkOutbox measures the relay.
func BenchmarkOutbox(b *testing.B) {
	o := outboxOptions{
		parts: selected(b, outboxParts), reps: repsOr(3), messages: eventsOr(100_000), slow: max(int(*slowFlag), 1),
		large: 1_000_000, samples: 200, idle: 20 * time.Second,
	}
	s := testServers(b)
	for b.Loop() {
		require(b, measureOutbox(b.Context(), s, &o, os.Stdout, os.Stderr))
	}
}
