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
	"github.com/ackafter/ackafter/eventtime"
	"github.com/ackafter/ackafter/inbox"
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
		consumer, queue, await := term.runBilling(n, nil)
		publish := func(from int64) {
			for i := from; i < from+n; i++ {
				queue.Publish(&broker.Message{Source: source, Position: broker.At(i), Body: fmt.Appendf(nil, `{"id":%d}`, i)})
			}
		}

		publish(0)
		await(inbox.OutsideWindow)
		term.run("check", "--strict").expect(t, 1, "outside_window", "horizon reset")
		if found, _ := consumer.Check(t.Context()); !slices.ContainsFunc(found, func(f inbox.Finding) bool { return f.Code == "outside_window" }) {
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

// On a live partition, each purge puts the horizon ahead of a backfill again. The advice for it does not depend on a reset.
func TestAdviceForABackfill(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		const source, n, day = "kafka:orders/3", 12, 24 * time.Hour
		term.must("migrate", "up")
		term.insertKey(keyRow{consumer: "billing", key: "kept", processed: ago(time.Minute)})
		purgeLiveKey := func() {
			term.insertKey(keyRow{consumer: "billing", key: "live", source: source, position: at(5), eventTime: ago(7 * day), expires: ago(time.Hour)})
			term.run("purge", "--grace", "0s").expect(t, exitOK, "deleted 1 key")
		}
		consumer, queue, await := term.runBilling(n, eventtime.Must(eventtime.JSON("at", eventtime.RFC3339)))
		backfill := func() {
			for i := range int64(n) {
				body := fmt.Appendf(nil, `{"id":%d,"at":%q}`, i, ago(20*day).Format(time.RFC3339))
				queue.Publish(&broker.Message{Source: source, Position: broker.At(100 + i), Body: body})
			}
		}

		purgeLiveKey()
		term.must("horizon", "reset", "--consumer", "billing", "--source", source)
		purgeLiveKey()
		backfill()
		await(inbox.OutsideWindow)
		term.run("check", "--strict").expect(t, exitFailure, "backfill", "a retry would run them again")

		term.exec("update inbox_parked set parked_at = (select processed_at from inbox), dead_at = null") // The command's clock is pinned.
		_, advice, _ := strings.Cut(strings.Join(consumer.Health().Warnings(), ""), "`ackafter ")
		command, _, _ := strings.Cut(advice, "`")
		purgeLiveKey()
		term.must(words(command)...)
		await(inbox.FirstAttempt)
		term.run("check").lacks(t, "outside_window")
		if sources := consumer.Health().OutsideWindow; len(sources) > 0 {
			t.Errorf("Health still names %v", sources)
		}
		backfill()
		await(inbox.Replay)
	})
}

// runBilling runs a consumer until the test ends. await checks its next n outcomes.
func (term *terminal) runBilling(n int, eventTime func(*broker.Message) (time.Time, error)) (_ *inbox.Consumer[*sql.Tx], _ *memory.Queue, await func(inbox.Outcome)) {
	t := term.t
	seen := make(outcomes, 3*n)
	queue := memory.New("orders", nil)
	consumer, err := inbox.New(term.sqlStore(), "billing", keyfunc.JSON("id"), func(context.Context, *sql.Tx, *inbox.Message) error { return nil },
		&inbox.Config{
			Logger: quiet(), Hooks: []inbox.Hook{seen}, Purge: inbox.Purge{Every: -1}, EventTime: eventTime,
			Parking: inbox.Parking{Poll: 20 * time.Millisecond, DeadRetention: -1}, // The tests backdate the dead letters.
		})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	ended := make(chan error, 1)
	go func() {
		ended <- consumer.Run(ctx, queue.Source())
		close(seen)
	}()
	t.Cleanup(func() {
		stop()
		<-ended
	})
	return consumer, queue, func(want inbox.Outcome) {
		t.Helper()
		for range n {
			if got := <-seen; got != want {
				t.Fatalf("outcome %q, want %q", got, want)
			}
		}
	}
}
