package sources_test

import (
	"context"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/rabbitmq"
)

const (
	siblings         = 20
	siblingsPrefetch = 10
	siblingsWorkers  = 4
	siblingsCommits  = 3
)

// The process is killed right after its third commit, with ten messages fetched and four in
// progress. Unacked messages are redelivered, and each message has one effect.
func TestRabbitCrashAmongSiblings(t *testing.T) {
	t.Parallel()
	for _, kind := range rabbitKinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			r := kit.NewRabbitLine(t, kind)
			r.Publish(0, siblings)
			self, err := os.Executable()
			if err != nil {
				t.Fatal(err)
			}
			child := &kit.Process{T: t, Path: self, Log: filepath.Join(t.TempDir(), "child.log"), Env: []string{
				"ACKAFTER_CHILD=siblings", "CHILD_URL=" + r.Pool.Config().ConnString(), "CHILD_BROKER=" + r.Server.URL, "CHILD_QUEUE=" + r.Queue,
			}}
			child.Start()
			state := child.Wait(2 * time.Minute)
			if state == nil || state.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
				t.Fatalf("the child ended with %v, not by its own kill: %s", state, child.Tail())
			}
			effects := kit.AfterKill(t, r.Pool).Effects
			if effects < siblingsCommits || effects >= siblingsCommits+siblingsWorkers {
				t.Errorf("after the kill: %d effects", effects)
			}
			c := r.Start(kit.Effect, &inbox.Config{Workers: siblingsWorkers}, &rabbitmq.Config{Prefetch: siblingsPrefetch})
			kit.Eventually(t, time.Minute, "all are done", func() bool { return r.Effects() == siblings })
			c.Stop(t)
			kit.OnceEach(t, r.Pool, siblings)
			first, replays := c.Count(inbox.FirstAttempt), c.Count(inbox.Replay)
			if first != siblings-effects || replays > effects {
				t.Errorf("after the kill with %d effects: %d first attempts, %d replays", effects, first, replays)
			}
			t.Logf("killed with %d effects; then %d first attempts and %d replays", effects, first, replays)
			r.Empty()
		})
	}
}

// siblingsChild is the main function of the process that dies.
func siblingsChild(ctx context.Context) error {
	pool, err := pgxpool.New(ctx, os.Getenv("CHILD_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	store, err := inboxpgx.New(pool)
	if err != nil {
		return err
	}
	queue := os.Getenv("CHILD_QUEUE")
	consumer, err := inbox.New(&countingStore{Store: store}, queue, keyfunc.JSON("id"), kit.Effect, &inbox.Config{Workers: siblingsWorkers, BatchSize: 1})
	if err != nil {
		return err
	}
	src, err := rabbitmq.Open(ctx, []string{os.Getenv("CHILD_BROKER")}, queue, &rabbitmq.Config{Prefetch: siblingsPrefetch})
	if err != nil {
		return err
	}
	return consumer.Run(ctx, src)
}

// countingStore is a store whose process dies after its third commit.
type countingStore struct {
	inbox.Store[pgx.Tx]
	commits atomic.Int64
}

func (s *countingStore) Begin(ctx context.Context, claims []driver.Claim, o driver.BeginOptions) (driver.Batch[pgx.Tx], error) {
	b, err := s.Store.Begin(ctx, claims, o)
	return countingBatch{b, s}, err
}

type countingBatch struct {
	driver.Batch[pgx.Tx]
	store *countingStore
}

func (b countingBatch) Commit(ctx context.Context) error {
	err := b.Batch.Commit(ctx)
	if err == nil && b.store.commits.Add(1) == siblingsCommits {
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {}
	}
	return err
}
