package bench

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

const (
	envPostgres = "ACKAFTER_TEST_POSTGRES_DURABLE"
	envKafka    = "ACKAFTER_TEST_KAFKA"
)

// TestMain is a consumer in a process of its own when it is started as one.
func TestMain(m *testing.M) {
	if description := os.Getenv(childVariable); description != "" {
		if err := consumeAsChild(context.Background(), description, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	// Watermill's client counts with a clock that never ends, one for all.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/rcrowley/go-metrics.(*meterArbiter).tick"))
}

// tiny is the smallest size; what it measures means nothing.
func tiny() options {
	return options{events: minEvents, reps: 2, latency: 200 * time.Millisecond, memory: true}
}

func testServers(t testing.TB) addresses {
	t.Helper()
	return addresses{postgres: servers.PostgresDurable(t), brokers: servers.Kafka(t)}
}

// buildCommand builds ackafter in its own module, so that it has the dependencies that users get.
func buildCommand(b *testing.B) (program string) {
	program = filepath.Join(b.TempDir(), "ackafter")
	if out, err := exec.CommandContext(b.Context(), "go", "-C", "..", "build", "-o", program, "./cmd/ackafter").CombinedOutput(); err != nil {
		b.Fatalf("build the command: %v\n%s", err, out)
	}
	return program
}

// Every contestant does its work, and every one appears in the table, with figures.
func TestAllContestants(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	var messages bytes.Buffer
	s := testServers(t)
	s.rabbitmq, s.sqs = servers.RabbitMQ(t).URL, servers.SQS(t)
	r, err := measure(t.Context(), s, tiny(), chains(), &messages)
	if err != nil {
		t.Fatalf("measure: %v\n%s", err, &messages)
	}
	var table bytes.Buffer
	if err := r.writeTable(&table); err != nil {
		t.Fatal(err)
	}
	t.Logf("\n%s", &table)
	names := passNames(chains())
	if len(r.Results) != len(names) {
		t.Fatalf("%d results, want %d: %s", len(r.Results), len(names), &table)
	}
	for _, name := range names {
		of := r.result(name)
		switch {
		case of == nil:
			t.Errorf("%s: no result", name)
		case len(of.Runs) != 2 || of.Median.PerSecond <= 0 || of.Median.Seconds <= 0 || of.Median.Allocs <= 0 || of.Ratio <= 0:
			t.Errorf("%s: result %+v", name, of)
		case of.Name == of.Baseline && of.Ratio != 1:
			t.Errorf("%s: ratio to itself %v", name, of.Ratio)
		case of.Raw != "" && of.RawRatio <= 0:
			t.Errorf("%s: ratio to %s %v", name, of.Raw, of.RawRatio)
		case !strings.Contains(table.String(), of.Title):
			t.Errorf("%s: not in the table", name)
		}
	}
	for _, of := range r.Latency {
		if len(of.Runs) != 2 || of.Median.P50 <= 0 || of.Median.P99 < of.Median.P50 || of.Ratio <= 0 {
			t.Errorf("%s: latency %+v", of.Name, of)
		}
	}
	for _, of := range r.Memory {
		if len(of.Runs) != 2 || of.Peak < 1<<20 {
			t.Errorf("%s: memory %+v", of.Name, of)
		}
	}
	if len(r.Latency) != len(latencyPasses) || len(r.Memory) != len(memoryPasses) {
		t.Errorf("latency of %d passes and memory of %d: %s", len(r.Latency), len(r.Memory), &table)
	}
	for _, text := range []string{"fsync=on", "synchronous_commit=on", "full_page_writes=on", "shared_buffers=", "400 messages"} {
		if !strings.Contains(table.String(), text) {
			t.Errorf("the table does not say %q", text)
		}
	}
}

func TestOnly(t *testing.T) {
	t.Parallel()
	folder := t.TempDir()
	o := options{events: minEvents, reps: 1, only: []string{"batch-replay"}, profile: folder}
	r, err := measure(t.Context(), testServers(t), o, chains(), t.Output())
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Results) != 1 || r.Results[0].Name != "batch-replay" || r.Results[0].Ratio != 0 {
		t.Errorf("results %+v, want batch-replay alone, without a ratio", r.Results)
	}
	for _, name := range []string{"batch-replay.cpu.pprof", "batch-replay.allocs.pprof"} {
		if info, err := os.Stat(folder + "/" + name); err != nil || info.Size() == 0 {
			t.Errorf("profile %s: %v", name, err)
		}
	}
}

// A server that may lose commits is refused.
func TestNotDurable(t *testing.T) {
	t.Parallel()
	_, err := measure(t.Context(), addresses{postgres: servers.Postgres(t), brokers: servers.Kafka(t)}, tiny(), chains(), t.Output())
	if err == nil || !strings.Contains(err.Error(), "fsync is off") {
		t.Errorf("measure: %v, want that fsync is off", err)
	}
}
