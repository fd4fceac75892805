package kit

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
)

// ChaosSeed is a new one, or that of an earlier run.
func ChaosSeed(t *testing.T) uint64 {
	t.Helper()
	text := os.Getenv("ACKAFTER_TEST_SEED")
	if text == "" {
		return rand.Uint64()
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("ACKAFTER_TEST_SEED: %v", err)
	}
	return seed
}

// ChaosConsumer is a consumer process.
type ChaosConsumer struct {
	Name    string
	Process *Process
	Events  string

	mu    sync.Mutex
	Ended []error // how it ended by itself
}

// Signal sends a signal to the process that runs.
func (k *ChaosConsumer) Signal(s syscall.Signal) { k.Process.Signal(s) }

// Kill ends the process at once.
func (k *ChaosConsumer) Kill() { k.note(k.Process.End(syscall.SIGKILL)) }

// Stop stops the process in order, and kills it when that takes too long.
func (k *ChaosConsumer) Stop(limit time.Duration) (took time.Duration, killed bool) {
	running := k.Process.Current.Load()
	began := time.Now()
	timer := time.AfterFunc(limit, running.kill)
	k.note(k.Process.End(syscall.SIGTERM))
	return time.Since(began), !timer.Stop()
}

// note keeps how a process ended, unless it exited cleanly or was killed.
func (k *ChaosConsumer) note(err error) {
	var exit *exec.ExitError
	if err == nil || (errors.As(err, &exit) && exit.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL) {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.Ended = append(k.Ended, err)
}

// The limits of the consumers in the chaos.
const (
	// ChaosAttempts is how many attempts a message gets. The worst that is no poison
	// fails chaosFailures times; a process that is frozen for longer than a handler
	// may take can cost another attempt.
	ChaosAttempts = 7
	ChaosFailures = 4

	ChaosHandler   = 3 * time.Second
	ChaosShutdown  = 2 * time.Second
	ChaosAck       = 3 * time.Second
	ChaosSession   = 6 * time.Second // the least that a Kafka broker allows
	ChaosHidden    = 2 * time.Second // SQS's messages
	ChaosParked    = 5 * time.Second // the lease of parked ones
	ChaosHeartbeat = 2 * time.Second // RabbitMQ's
)

// FingerprintOf is how the ledger names a body.
func FingerprintOf(body []byte) string {
	sum := sha256.Sum256(body)
	return hex.EncodeToString(sum[:])
}

// ChaosHook writes what happens to the messages into a file, at once: the process may
// be killed.
type ChaosHook struct{ Events *os.File }

// ChaosEvent is a line of that file.
type ChaosEvent struct {
	Time        time.Time `json:"t"`
	What        string    `json:"what"` // the outcome, or the constants below
	Key         string    `json:"key,omitempty"`
	Fingerprint string    `json:"fp,omitempty"`
	Source      string    `json:"source,omitempty"`
	Offset      int64     `json:"offset,omitempty"`
	Attempt     int       `json:"attempt,omitempty"`
	Reason      string    `json:"reason,omitempty"`
}

const (
	ChaosRetry = "retry"
	chaosStale = "stale ack"
	ChaosPause = "pause"
)

func (h ChaosHook) write(e ChaosEvent, m *broker.Message) {
	e.Time = time.Now()
	if m != nil {
		e.Fingerprint, e.Source, e.Offset = FingerprintOf(m.Body), m.Source, m.Position.Offset
	}
	line, err := json.Marshal(e)
	if err == nil {
		_, _ = h.Events.Write(append(line, '\n'))
	}
}

func (h ChaosHook) OnOutcome(_ context.Context, e inbox.OutcomeEvent) {
	reason := string(e.Reason)
	if e.Err != nil {
		reason += ": " + e.Err.Error()
	}
	h.write(ChaosEvent{What: string(e.Outcome), Key: e.MessageKey, Attempt: e.Attempt, Reason: reason}, e.Message)
}

func (h ChaosHook) OnRetry(_ context.Context, e inbox.RetryEvent) {
	if e.Counted {
		h.write(ChaosEvent{What: ChaosRetry, Key: e.MessageKey, Attempt: e.Attempt, Reason: e.Err.Error()}, e.Message)
	}
}

func (h ChaosHook) OnStaleAck(_ context.Context, e inbox.StaleAckEvent) {
	h.write(ChaosEvent{What: chaosStale}, e.Message)
}

func (h ChaosHook) OnPause(_ context.Context, e inbox.PauseEvent) {
	if e.Paused {
		h.write(ChaosEvent{What: ChaosPause, Reason: e.Err.Error()}, nil)
	}
}

// Deck gives out all of some values in random order, and then again.
type Deck[T any] struct{ All, left []T }

func (d *Deck[T]) Draw(r *rand.Rand) T {
	if len(d.left) == 0 {
		d.left = append(d.left, d.All...)
		r.Shuffle(len(d.left), func(i, j int) { d.left[i], d.left[j] = d.left[j], d.left[i] })
	}
	v := d.left[0]
	d.left = d.left[1:]
	return v
}
