package faults_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// fatalMessages is how many messages the processes have that die.
const fatalMessages = 60

// On each broker, a message that kills its process becomes a dead letter after MaxCrashes + 2
// crashes. All other messages have one effect.
func TestMessageKillsProcess(t *testing.T) {
	t.Parallel()
	kit.OnEach(t, func(t *testing.T, s kit.Supply) {
		pool, deaths := killAgain(t, s, func(int) string { return "CHILD_POISON=" + kit.VictimKey })
		if deaths != 5 && deaths != 6 { // On Kafka the first marks may not reach the message.
			t.Errorf("%d deaths, want 5 or 6", deaths)
		}
		for query, want := range map[string]int{
			"select count(*) from effects":                                                  fatalMessages - 1,
			"select count(distinct key) from effects":                                       fatalMessages - 1,
			"select count(*) from inbox_parked":                                             1,
			"select count(*) from inbox_parked where message_key = '" + kit.VictimKey + "'": 1,
			"select count(*) from inbox_parked where reason = 'process died'":               1,
			"select count(*) from inbox_starts where message_key not in (table effects)":    0,
			"select count(*) from inbox where message_key not in (select key from effects)": 0,
		} {
			if n := kit.Count(t, pool, query); n != want {
				t.Errorf("%s = %d, want %d", query, n, want)
			}
		}
	})
}

// Processes that are killed again and again, whatever message they have: none is
// blamed. No message is run at more than two deaths: one that happened to be there at
// each could not be told from one that kills.
func TestKillsBlameNobody(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	kit.OnEach(t, func(t *testing.T, s kit.Supply) {
		const kills = 8
		seed := uint64(time.Now().UnixNano())
		random := rand.New(rand.NewPCG(seed, 0))
		pool, deaths := killAgain(t, s, func(life int) string {
			if life >= kills {
				return ""
			}
			return fmt.Sprint("CHILD_RUNS=", 1+random.IntN(6))
		})
		if deaths != kills {
			t.Errorf("%d deaths, want %d", deaths, kills)
		}
		for query, want := range map[string]int{
			"select count(*) from effects":            fatalMessages,
			"select count(distinct key) from effects": fatalMessages,
			"select count(*) from inbox_parked":       0,
		} {
			if n := kit.Count(t, pool, query); n != want {
				t.Errorf("%s = %d, want %d (seed %d)", query, n, want, seed)
			}
		}
	}, "sqs-fifo")
}

// killAgain starts one process after the other until nothing is left at the broker,
// and returns how many were killed. life says what ends each of them.
func killAgain(t *testing.T, s kit.Supply, life func(n int) string) (*pgxpool.Pool, int) {
	t.Helper()
	url := servers.PostgresDurable(t)
	pool := kit.OpenPool(t, url)
	if _, err := pool.Exec(t.Context(), "create table effects (key text not null); create table deaths (key text not null)"); err != nil {
		t.Fatal(err)
	}
	const subscriber = "fatal"
	place := s.At(subscriber)
	place.Lease = time.Second
	bodies := make([]string, fatalMessages)
	for i := range bodies {
		bodies[i] = fmt.Sprintf(`{"id":"o-%d"}`, i)
	}
	s.Produce(bodies...)
	kit.Eventually(t, time.Minute, "the broker counts the messages", func() bool { return !s.Drained(subscriber) })
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	for deaths := range 20 {
		p := &kit.Process{T: t, Path: self, Log: filepath.Join(t.TempDir(), "child.log"), Env: []string{
			"ACKAFTER_CHILD=fatal", "CHILD_URL=" + url, place.Environment(), life(deaths),
		}}
		p.Start()
		var state *os.ProcessState
		kit.Eventually(t, 3*time.Minute, "it dies, or nothing is left", func() bool {
			if state = p.State(); state != nil {
				return true
			}
			return s.Drained(subscriber) && kit.Count(t, pool, "select (select count(*) from effects) + (select count(*) from inbox_parked)") >= fatalMessages
		})
		if state != nil {
			if state.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
				t.Fatalf("the child ended with %v: %s", state, p.Tail())
			}
			continue
		}
		if err := p.End(syscall.SIGTERM); err != nil {
			t.Errorf("the last child ended with %v: %s", err, p.Tail())
		}
		t.Logf("%d deaths in %v", deaths, time.Since(start))
		return pool, deaths
	}
	t.Fatal("it dies for ever")
	return nil, 0
}

// fatalChild is the main function of the child process.
func fatalChild(ctx context.Context) error {
	pool, err := pgxpool.New(ctx, os.Getenv("CHILD_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	store, err := inboxpgx.New(pool)
	if err != nil {
		return err
	}
	most, err := strconv.Atoi("0" + os.Getenv("CHILD_RUNS"))
	if err != nil {
		return err
	}
	var runs atomic.Int64
	dies := func(ctx context.Context, key string) (bool, error) {
		if key == os.Getenv("CHILD_POISON") {
			return true, nil
		}
		if n := runs.Add(1); most == 0 || int(n) < most {
			return false, nil
		}
		tag, err := pool.Exec(ctx, "insert into deaths select $1 where (select count(*) from deaths where key = $1) < 2", key)
		return tag.RowsAffected() == 1, err
	}
	handler := func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		die, err := dies(ctx, m.MessageKey)
		if err != nil {
			return err
		}
		if die {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {}
		}
		return kit.Effect(ctx, tx, m)
	}
	consumer, err := inbox.New(store, "fatal", keyfunc.JSON("id"), handler, nil)
	if err != nil {
		return err
	}
	return runAtPlace(ctx, consumer)
}
