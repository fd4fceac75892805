package faults_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// The process is killed with kill -9 at each point of a message's path, from each broker to
// PostgreSQL.
func TestKillPoints(t *testing.T) {
	t.Parallel()
	// The brokers that a batch size leaves out. All pairs take long: the leases of the dead have to end.
	leftOut := map[string][]string{"1": {"sqs"}, "50": {"kafka", "rabbitmq", "sqs-fifo"}}
	if testenv.Full() {
		leftOut["50"] = []string{"sqs-fifo"}
	}
	if testenv.Soak() {
		clear(leftOut)
	}
	for _, batch := range []string{"1", "50"} {
		without := leftOut[batch]
		for _, point := range []string{kit.AfterClaim, kit.InHandler, kit.BeforeCommit, kit.AfterCommit} {
			t.Run(point+"/batch="+batch, func(t *testing.T) {
				t.Parallel()
				kit.OnEach(t, func(t *testing.T, s kit.Supply) { killAt(t, s, point, batch) }, without...)
			})
		}
	}
}

func killAt(t *testing.T, s kit.Supply, point, batch string) {
	url := servers.PostgresDurable(t)
	pool := kit.OpenPool(t, url)
	if _, err := pool.Exec(t.Context(), "create table effects (key text not null)"); err != nil {
		t.Fatal(err)
	}
	const messages, subscriber = 20, "killpoints"
	place := s.At(subscriber)
	place.Lease = time.Second // the messages of the dead come again soon
	bodies := make([]string, messages)
	for i := range bodies {
		bodies[i] = fmt.Sprintf(`{"id":"o-%d"}`, i)
	}
	s.Produce(bodies...)
	kit.Eventually(t, time.Minute, "the broker counts the messages", func() bool { return !s.Drained(subscriber) })
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	p := &kit.Process{T: t, Path: self, Log: filepath.Join(t.TempDir(), "child.log"), Env: []string{
		"ACKAFTER_CHILD=killpoint", "CHILD_URL=" + url, place.Environment(), "CHILD_POINT=" + point, "CHILD_BATCH=" + batch,
	}}
	p.Start()
	state := p.Wait(2 * time.Minute)
	if state == nil || state.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		t.Fatalf("the child ended with %v, not by its own kill: %s", state, p.Tail())
	}
	left := kit.AfterKill(t, pool)
	if want := map[bool]int{true: 1, false: 0}[point == kit.AfterCommit]; left.Victim != want {
		t.Errorf("after the kill %d effects of the victim, want %d", left.Victim, want)
	}

	p.Env = append(p.Env, "CHILD_POINT=")
	p.Start()
	defer func() { _ = p.End(syscall.SIGKILL) }()
	kit.Eventually(t, 2*time.Minute, "nothing is left; log: "+p.Tail(), func() bool { return s.Drained(subscriber) })
	if err := p.End(syscall.SIGTERM); err != nil {
		t.Errorf("the second child stopped with %v: %s", err, p.Tail())
	}
	for query, want := range map[string]int{
		"select count(*) from effects":                                         messages,
		"select count(distinct key) from effects":                              messages,
		"select count(*) from effects e join inbox i on i.message_key = e.key": messages,
		"select count(*) from inbox":                                           messages,
		"select count(*) from inbox_parked":                                    0,
	} {
		if n := kit.Count(t, pool, query); n != want {
			t.Errorf("at the end %s = %d, want %d", query, n, want)
		}
	}
}

// killpointChild is the main function of the child process.
func killpointChild(ctx context.Context) error {
	pool, err := pgxpool.New(ctx, os.Getenv("CHILD_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	store, err := inboxpgx.New(pool)
	if err != nil {
		return err
	}
	handler := func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		dieAt(kit.AfterClaim, m.MessageKey)
		if err := kit.Effect(ctx, tx, m); err != nil {
			return err
		}
		dieAt(kit.InHandler, m.MessageKey)
		return nil
	}
	batch := 50
	if os.Getenv("CHILD_BATCH") == "1" {
		batch = 1
	}
	consumer, err := inbox.New(mortalStore{store}, "killpoints", keyfunc.JSON("id"), handler, &inbox.Config{Workers: 2, BatchSize: batch})
	if err != nil {
		return err
	}
	return runAtPlace(ctx, consumer)
}

// runAtPlace runs a consumer of a process of its own, on what the environment names.
func runAtPlace(ctx context.Context, consumer *inbox.Consumer[pgx.Tx]) error {
	place, err := kit.ParsePlace(os.Getenv(kit.EnvPlace))
	if err != nil {
		return err
	}
	src, err := place.Open(ctx, nil)
	if err != nil {
		return err
	}
	kit.AnnounceReady()
	return consumer.Run(ctx, src)
}

func dieAt(point, key string) {
	key, _, _ = strings.Cut(key, "|") // That of a request has more parts.
	if key != kit.VictimKey || os.Getenv("CHILD_POINT") != point {
		return
	}
	_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	select {}
}

// mortalStore is a store whose process dies around a COMMIT.
type mortalStore struct{ inbox.Store[pgx.Tx] }

func (s mortalStore) Begin(ctx context.Context, claims []driver.Claim, o driver.BeginOptions) (driver.Batch[pgx.Tx], error) {
	b, err := s.Store.Begin(ctx, claims, o)
	return &mortalBatch{Batch: b, claims: claims}, err
}

type mortalBatch struct {
	driver.Batch[pgx.Tx]
	claims []driver.Claim
	kept   []string // the keys whose work will commit; a message that yields has none
}

func (b *mortalBatch) Finish(ctx context.Context, i int, ok bool, result []byte) error {
	err := b.Batch.Finish(ctx, i, ok, result)
	if ok && err == nil {
		b.kept = append(b.kept, b.claims[i].MessageKey)
	}
	return err
}

func (b *mortalBatch) Commit(ctx context.Context) error {
	for _, key := range b.kept {
		dieAt(kit.BeforeCommit, key)
	}
	err := b.Batch.Commit(ctx)
	for _, key := range b.kept {
		dieAt(kit.AfterCommit, key)
	}
	return err
}
