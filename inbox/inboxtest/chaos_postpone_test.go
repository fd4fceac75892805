package inboxtest_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

var errEarly = errors.New("too early")

// delays are the ways to ask for a later run, each with a wait that no test could sit out.
var delays = map[string]error{
	"Postpone":         inbox.Postpone(errEarly, time.Hour),
	"RetryAfter":       inbox.RetryAfter(errEarly, time.Hour),
	"Outage":           inbox.Outage(errEarly),
	"announced outage": inbox.Outage(inbox.RetryAfter(errEarly, time.Hour)),
}

// delayedOnce returns delay for the first run of each message.
func delayedOnce(delay error) handler {
	var seen sync.Map
	return booking(func(ctx context.Context, tx *sql.Tx, m *inbox.Message, v transfer) error {
		if _, again := seen.LoadOrStore(v.ID, true); !again {
			return delay
		}
		return good(ctx, tx, m, v)
	})
}

// delayedUntil returns delay for one message until another is booked.
func delayedUntil(delay error, waiting, awaited string) handler {
	return booking(func(ctx context.Context, tx *sql.Tx, m *inbox.Message, v transfer) error {
		var booked bool
		if err := tx.QueryRowContext(ctx, "select exists (select 1 from entries where id = ?)", awaited).Scan(&booked); err != nil {
			return err
		}
		if v.ID == waiting && !booked {
			return delay
		}
		return good(ctx, tx, m, v)
	})
}

func delayedForever(delay error) handler {
	return func(context.Context, *sql.Tx, *inbox.Message) error { return delay }
}

// A round that sat out a delay, or spun until its timeout, would outlast the test binary's limit.
func TestChaosDoesNotSitOutDelays(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	const reported = "asks for a later attempt each time"
	try := func(name, want string, cfg inboxtest.ChaosConfig, key keyfunc.Func, newHandler func() handler) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg.Rounds, cfg.Timeout = cmp.Or(cfg.Rounds, 3), time.Hour
			report := tryChaos(t, key, &cfg, func(*bank) *world { return &world{Handler: newHandler()} })
			if (report == "") != (want == "") || !strings.Contains(report, want) {
				t.Errorf("found %q, want %q", report, want)
			}
		})
	}
	byID := keyfunc.JSON("id")
	for way, delay := range delays {
		try(way+" once", "", inboxtest.ChaosConfig{}, byID, func() handler { return delayedOnce(delay) })
		try(way+" for ever", reported, inboxtest.ChaosConfig{}, byID, func() handler { return delayedForever(delay) })
	}
	postpone := delays["Postpone"]
	try("for a later message", "", inboxtest.ChaosConfig{Rounds: seeds(40)}, byID, func() handler { return delayedUntil(postpone, "t1", "t5") })
	try("for a message that becomes a dead letter", "", inboxtest.ChaosConfig{Rounds: 20, Faults: inboxtest.FaultPoison}, byID,
		func() handler { return delayedUntil(postpone, "t3", "t1") })
	try("for a later message of its lane", reported, inboxtest.ChaosConfig{}, byID, func() handler { return delayedUntil(postpone, "t1", "t3") })
	noTenant := &inbox.Config{Tenant: func(*broker.Message) (string, error) { return "", postpone }}
	try("before it has a key", reported, inboxtest.ChaosConfig{Consumer: noTenant}, byID, func() handler { return booking(good) })
}

func TestCompareBatchedReportsADelay(t *testing.T) {
	t.Parallel()
	report := failures(t, func(tb inboxtest.TB) {
		inboxtest.CompareBatched(tb.(testing.TB), func(t testing.TB) *world {
			b, store := openBank(t)
			return &world{Store: store, State: b.state, Handler: delayedForever(delays["Postpone"])}
		}, keyfunc.JSON("id"), transfers(), nil)
	})
	if want := "message 1 asks for a later attempt"; !strings.Contains(report, want) {
		t.Errorf("found %q, want %q", report, want)
	}
}
