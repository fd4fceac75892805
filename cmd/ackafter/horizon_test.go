package main

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/keyfunc"
)

// A re-created topic without event times is refused. Health and both checks say so, and the
// commands that they name let its messages run.
func TestHorizonReset(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		const source, n = "kafka:orders/3", 12
		term.must("migrate", "up")
		term.insertKey(keyRow{consumer: "billing", key: "purged", source: source, position: at(500), expires: ago(time.Hour)})
		term.insertKey(keyRow{consumer: "billing", key: "kept", source: source, position: at(600), processed: ago(time.Minute)})
		term.must("purge", "--grace", "0s")
		db := term.open()
		defer func() { _ = db.Close() }()
		store, err := inboxsql.New(db)
		if err != nil {
			t.Fatal(err)
		}
		seen, queue := make(outcomes, 3*n), memory.New("orders", nil)
		consumer, err := inbox.New(store, "billing", keyfunc.JSON("id"), func(context.Context, *sql.Tx, *inbox.Message) error { return nil },
			&inbox.Config{
				Logger: quiet(), Hooks: []inbox.Hook{seen}, Purge: inbox.Purge{Every: -1},
				Parking: inbox.Parking{Poll: 20 * time.Millisecond, DeadRetention: -1}, // The test backdates the dead letters.
			})
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		ended := make(chan error, 1)
		go func() { ended <- consumer.Run(ctx, queue.Source()); close(seen) }()
		defer func() { stop(); <-ended }()
		publish := func(from int64) {
			for i := from; i < from+n; i++ {
				queue.Publish(&broker.Message{Source: source, Position: broker.At(i), Body: fmt.Appendf(nil, `{"id":%d}`, i)})
			}
		}
		await := func(want inbox.Outcome) {
			t.Helper()
			for range n {
				if got := <-seen; got != want {
					t.Fatalf("outcome %q, want %q", got, want)
				}
			}
		}

		publish(0)
		await(inbox.OutsideWindow)
		term.run("check", "--strict").expect(t, 1, "outside_window", "horizon reset")
		if found, _ := consumer.Check(ctx); !slices.ContainsFunc(found, func(f inbox.Finding) bool { return f.Code == "outside_window" }) {
			t.Errorf("Check finds %+v", found)
		}
		// The command's clock is pinned, and it retries only what died before it started.
		term.exec("update inbox_parked set parked_at = (select processed_at from inbox), dead_at = null")
		_, commands, _ := strings.Cut(strings.Join(consumer.Health().Warnings(), ""), "run: ackafter ")
		for command := range strings.SplitSeq(commands, " && ackafter ") {
			term.must(words(command)...)
		}
		await(inbox.FirstAttempt)

		term.exec("update inbox set expires_at = processed_at where message_key = 'kept'")
		term.run("purge", "--grace", "0s").expect(t, exitOK, "deleted 1 key")
		publish(n)
		await(inbox.FirstAttempt)
		term.run("check").lacks(t, "outside_window")
		if sources := consumer.Health().OutsideWindow; len(sources) > 0 {
			t.Errorf("Health still names %v", sources)
		}
		term.run("horizon", "reset", "--consumer", "billing", "--source", "kafka:other/0").expect(t, 3, "has no horizon")
	})
}
