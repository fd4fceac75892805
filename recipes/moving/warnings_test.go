package moving_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/outbox"
)

const unusedWarning = "never used its transaction"

func numbers(n int) (ids []string) {
	for i := range n {
		ids = append(ids, strconv.Itoa(i))
	}
	return ids
}

func TestUnusedTransactionWarning(t *testing.T) {
	t.Parallel()
	onEachStore(t, testUnusedTransaction, testUnusedTransaction)
}

func testUnusedTransaction[Tx any](t *testing.T, s site[Tx]) {
	box, err := outbox.New(s.store, &outbox.Config{Identity: "site"})
	must(t, err)
	failed := false
	for name, c := range map[string]struct {
		entries  []string
		messages int
		warnings int
		work     func(ctx context.Context, tx Tx, id string) error
	}{
		"never": {[]string{"run", "batch", "process", "step"}, 25, 1, func(context.Context, Tx, string) error { return nil }},
		"retry": {[]string{"run"}, 1, 1, func(context.Context, Tx, string) error {
			if failed {
				return nil
			}
			failed = true
			return inbox.RetryAfter(errRejected, 0)
		}},
		"skip": {[]string{"batch"}, 25, 0, func(context.Context, Tx, string) error { return inbox.Skip("old") }},
		"outbox": {[]string{"run"}, 25, 0, func(ctx context.Context, tx Tx, id string) error {
			return box.Add(ctx, tx, outbox.Message{Destination: "out", Body: []byte(id)})
		}},
		"seldom": {[]string{"run", "batch", "step", "http"}, 25, 0, func(ctx context.Context, tx Tx, id string) error {
			if id != "3" {
				return nil
			}
			return s.write(ctx, tx, id)
		}},
	} {
		for _, entry := range c.entries {
			log := job[Tx]{site: s, name: name + entry, ids: numbers(c.messages), work: c.work}.through(t, entry)
			if got := strings.Count(log, unusedWarning); got != c.warnings {
				t.Errorf("%s, %s: %d warnings, want %d\n%s", name, entry, got, c.warnings, log)
			}
		}
	}
}

func TestRequestsThatNeverAskForTheTransaction(t *testing.T) {
	t.Parallel()
	s := pgxSite(t)
	for mode, want := range map[idempotency.Mode]int{idempotency.Atomic: 1, idempotency.Leased: 0} {
		var log bytes.Buffer
		j := job[pgx.Tx]{site: s, name: fmt.Sprint("api", want), ids: numbers(25), log: slog.New(slog.NewTextHandler(&log, nil))}
		j.http(t, mode, func(context.Context, *idempotency.Middleware[pgx.Tx], string) error { return nil })
		if got := strings.Count(log.String(), unusedWarning); got != want {
			t.Errorf("mode %v: %d warnings, want %d", mode, got, want)
		}
	}
}

// The consumers share only the database, like two processes.
func TestParkFindsRunParkedElsewhere(t *testing.T) {
	t.Parallel()
	onEachStore(t, testParkWarning, testParkWarning)
}

func testParkWarning[Tx any](t *testing.T, s site[Tx]) {
	parkWarns := func(id string) bool {
		var log bytes.Buffer
		c := job[Tx]{site: s, name: "wallet", log: slog.New(slog.NewTextHandler(&log, nil))}.consumer(t, 0)
		_, err := c.Park(t.Context(), &broker.Message{Body: []byte(id)}, nil)
		must(t, err)
		return strings.Contains(log.String(), "RunParked")
	}
	if !parkWarns("a") {
		t.Error("no warning, although nothing runs RunParked")
	}
	runner := job[Tx]{site: s, name: "wallet", work: s.write, log: testenv.Logger(t)}.consumer(t, 0)
	done := make(chan error)
	go func() { done <- runner.RunParked(t.Context()) }()
	t.Cleanup(func() { must(t, <-done) })
	until(t, "RunParked has sent a heartbeat", func() bool {
		instances, err := s.store.(driver.InstanceRecorder).Instances(t.Context(), "wallet")
		must(t, err)
		return len(instances) > 0
	})
	if parkWarns("b") {
		t.Error("a warning, although RunParked runs")
	}
}
