package bench

import (
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"
)

// meter measures one pass, from its first commit to its last. A contestant
// calls commit after every COMMIT and done for every message that is acked.
type meter struct {
	want int64
	full chan struct{} // closed when all messages are done
	seen atomic.Int64

	started   chan struct{} // closed at the first commit
	runs      atomic.Int64  // of job.handle
	deadlocks atomic.Int64
	bystander time.Duration // its slowest transaction

	mu    sync.Mutex
	head  int // messages of the first commit: they are not measured
	txs   int // commits after it
	first sample
	last  time.Time
	end   sample

	// latencies holds the latency of each message with a scheduled send time,
	// unless that time is before counted.
	latencies []time.Duration
	counted   time.Time

	// What the server has used during the pass; set at its end.
	wal       int64 // bytes
	serverCPU time.Duration
}

// sample is what the process has used up to a moment.
type sample struct {
	at      time.Time
	cpu     time.Duration
	objects uint64
	bytes   uint64
}

func newMeter(messages int) *meter {
	return &meter{want: int64(messages), full: make(chan struct{}), started: make(chan struct{})}
}

// commit notes a transaction with n messages that was committed just now.
func (m *meter) commit(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.last.IsZero() {
		m.first, m.head = takeSample(), n
		m.last = m.first.at
		close(m.started)
		return
	}
	m.last = time.Now()
	m.txs++
}

// done records a finished message. scheduled is when it should have been sent,
// or zero if unknown.
func (m *meter) done(scheduled time.Time) {
	if !scheduled.IsZero() {
		now := time.Now()
		m.mu.Lock()
		if !scheduled.Before(m.counted) {
			m.latencies = append(m.latencies, now.Sub(scheduled))
		}
		m.mu.Unlock()
	}
	if m.seen.Add(1) != m.want {
		return
	}
	m.mu.Lock()
	m.end = takeSample()
	m.mu.Unlock()
	close(m.full)
}

// figures are the measurements of one pass.
type figures struct {
	// PerSecond is the number of messages a second.
	PerSecond float64
	// Seconds is the time from the first commit to the last.
	Seconds float64
	// PerTransaction is the number of messages that a transaction had.
	PerTransaction float64
	// CPUMicros is the CPU time of this process for one message, in
	// microseconds; 0 where the system does not say.
	CPUMicros float64
	// ServerCPUMicros is the same for all processes of PostgreSQL; 0 unless they run on this Linux machine.
	ServerCPUMicros float64
	// Allocs and AllocBytes are the allocations for one message.
	Allocs     float64
	AllocBytes float64
	// WALBytes is the WAL that the server wrote during the pass, per message. It
	// includes the startup and any other activity on the server.
	WALBytes float64
	// RunsPerEffect is how often the handler ran for a message; 0 where that is not counted.
	RunsPerEffect float64
	// Deadlocks are those of the contestant and the bystander; in a result, of all repetitions.
	Deadlocks int64
	// BystanderMillis is the slowest transaction of the bystander; 0 without one.
	BystanderMillis float64
}

// figures returns the result of a completed pass, or false if the pass was too
// short to measure.
func (m *meter) figures() (figures, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	elapsed, messages := m.last.Sub(m.first.at).Seconds(), float64(m.want-int64(m.head))
	if elapsed <= 0 || messages <= 0 || m.txs == 0 {
		return figures{}, false
	}
	return figures{
		PerSecond: messages / elapsed, Seconds: elapsed, PerTransaction: messages / float64(m.txs),
		CPUMicros:       float64((m.end.cpu - m.first.cpu).Microseconds()) / messages,
		ServerCPUMicros: float64(m.serverCPU.Microseconds()) / float64(m.want),
		Allocs:          float64(m.end.objects-m.first.objects) / messages,
		AllocBytes:      float64(m.end.bytes-m.first.bytes) / messages,
		WALBytes:        float64(m.wal) / float64(m.want),

		RunsPerEffect: float64(m.runs.Load()) / float64(m.want), Deadlocks: m.deadlocks.Load(), BystanderMillis: m.bystander.Seconds() * 1e3,
	}, true
}

// takeSample reads the counters; unlike runtime.ReadMemStats it does not stop
// the world.
func takeSample() sample {
	read := []metrics.Sample{
		{Name: "/gc/heap/allocs:objects"},
		{Name: "/gc/heap/tiny/allocs:objects"},
		{Name: "/gc/heap/allocs:bytes"},
	}
	metrics.Read(read)
	return sample{
		at:      time.Now(),
		cpu:     processCPU(),
		objects: read[0].Value.Uint64() + read[1].Value.Uint64(),
		bytes:   read[2].Value.Uint64(),
	}
}
