package swarm

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/operations"
)

var errInjected = errors.New("injected fault")

// world is the run of one seed.
type world struct {
	featureSet
	backend
	timeline
	t       *testing.T
	seed    uint64
	journal journal
	log     *slog.Logger
	config  inbox.Config
	lanes   int
	admin   *operations.Admin
	queues  map[route]*memory.Queue
	dice    *rand.Rand // for all goroutines; the schedule has its own

	receiver *receiver // nil without the feature relay

	// Only the schedule uses these.
	consumerName string // of viaBroker
	openRepairs  map[route]*repair
	snapshot     *sql.Tx // of longTransaction

	goroutines  sync.WaitGroup
	processes   sync.WaitGroup
	fleetIsDown atomic.Bool  // the fleet takes no requests
	clients     atomic.Int32 // those that still wait for a final response, and messages on their way to the receiver
	calm        atomic.Bool  // the faults have ended
	ended       atomic.Bool

	// mu guards the rest, and is never held while waiting.
	mu        sync.Mutex
	fleet     []*process
	started   int
	events    []*event
	runs      []*run
	faultEnds map[feature]time.Time
	pauses    map[string]period // by consumer or destination
	copies    []*broker.Message // of dead letters
	sent      []sentMessage
	broken    map[rule]bool
}

func newWorld(t *testing.T, seed uint64, b backend) *world {
	r := rand.New(rand.NewPCG(seed, 0))
	w := &world{
		featureSet: drawFeatures(seed, forcedOn, forcedOff), backend: b, t: t, seed: seed, consumerName: string(viaBroker),
		lanes:     pick(r, 2, 5, 30),
		fleet:     make([]*process, pick(r, 1, 2, 3)),
		queues:    map[route]*memory.Queue{viaBroker: memory.New(string(viaBroker), nil), viaPipeline: memory.New(string(viaPipeline), nil)},
		dice:      rand.New(&lockedSource{source: rand.NewPCG(seed, r.Uint64())}),
		faultEnds: map[feature]time.Time{},
		pauses:    map[string]period{},
		broken:    map[rule]bool{},

		openRepairs: map[route]*repair{},
	}
	w.log = slog.New(slog.NewTextHandler(&w.journal, nil))
	w.config = w.drawConfig(r)
	w.admin = b.migrate(t).As("operator", "test")
	for _, statement := range []string{
		`create table effects (seq ` + b.serial + ` primary key, event int, run int)`,
		`create table followups (event int, turn int, run int)`,
		`create table receipts (event int)`,
		`create table slots (seq ` + b.serial + ` primary key, minute_of_slot int)`,
		`create table counters (id int primary key, n int)`,
		`insert into counters values (0, 0), (1, 0)`,
	} {
		must(b.db.ExecContext(t.Context(), statement))
	}
	if w.has(restores) {
		w.backup = w.newBackup()
	}
	if w.has(restores) && !w.has(fedSource) {
		w.partition = newPartition(w.queues[viaBroker])
	}
	if w.has(relay) {
		w.receiver = w.newReceiver()
	}
	return w
}

// chance reports whether a fault strikes now.
func (w *world) chance(fault feature, probability float64) bool {
	return w.has(fault) && !w.calm.Load() && w.dice.Float64() < probability
}

// during reports whether the schedule has begun a fault that still lasts.
func (w *world) during(fault feature) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.calm.Load() && time.Now().Before(w.faultEnds[fault])
}

// scale shortens a duration for a run in real time.
func (w *world) scale(d time.Duration) time.Duration {
	if w.simulated || d < 0 {
		return d
	}
	return d / 10
}

// upTo returns a random scaled duration.
func (w *world) upTo(d time.Duration) time.Duration {
	return w.scale(time.Duration(w.dice.Int64N(int64(d))))
}

// count returns the result of a query, on a connection without faults. args are those of fmt.Sprintf.
func (w *world) count(query string, args ...any) (n int) {
	if err := w.db.QueryRowContext(w.t.Context(), fmt.Sprintf(query, args...)).Scan(&n); err != nil {
		w.t.Errorf("%s: %v", query, err)
	}
	return n
}

type lockedSource struct {
	mu     sync.Mutex
	source rand.Source
}

func (s *lockedSource) Uint64() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.source.Uint64()
}

func pick[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func sleep(ctx context.Context, d time.Duration) {
	if d <= 0 {
		return // Two timers of zero in one bubble have crashed the race detector.
	}
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
