package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/internal/text/display"
)

// A revert during a pause keeps working, although the manual now uses it only for purged keys.
//
// The incident has a backlog, a late and an early producer, parked messages and an erasure. Two processes handle live traffic throughout.
func TestRepairDuringAPause(t *testing.T) {
	t.Parallel()
	t.Run("kafka and postgres", func(t *testing.T) {
		t.Parallel()
		testenv.Slow(t)
		repairDuringAPause(newLedger(onPostgres(t)), newTopicLog(t, 4))
	})
	t.Run("kafka and mysql", func(t *testing.T) {
		t.Parallel()
		testenv.FullOnly(t)
		repairDuringAPause(newLedger(onMySQL(t)), newTopicLog(t, 4))
	})
	t.Run("stream and postgres", func(t *testing.T) {
		t.Parallel()
		testenv.FullOnly(t)
		repairDuringAPause(newLedger(onPostgres(t)), newRabbitLog(t, "stream"))
	})
}

func repairDuringAPause(l *ledger, log *realLog) {
	t := l.t
	in := &incident{ledger: l, publish: log.publish}
	stopTraffic := in.liveTraffic()
	defer stopTraffic()
	from, to, published := in.happenInProcesses(log)
	dir := t.TempDir()
	keys := filepath.Join(dir, "keys.jsonl")
	messages := filepath.Join(dir, "messages.jsonl")
	lines := in.commands("A handler was wrong", []string{
		"kafka:orders", strings.Join(log.args, " "), "2026-12-30T09:00Z", from, "2026-12-30T14:00Z", to,
		"keys.jsonl", keys, "'wrong rate'", "why",
	})
	plan, undo, run := lines[0], lines[1], lines[2]
	save := slices.Concat([]string{"replay", "run"}, log.args, []string{"--keys", keys, "--to", "file:" + messages})
	pause := strings.Fields("pause billing --wait --timeout 2m")
	preview := []string{"forget", "--undo", "--from", keys, "--dry-run"}
	resume := strings.Fields("resume billing")
	wrong := l.number("count(*) from bookings where amount = 100")

	in.killAt(plan, func() bool { return exists(keys + ".partial") })
	in.operate(plan...).expect(t, exitOK, "LEFT OUT, 1 key: erased", "keys of "+display.Plural(int64(wrong), "handled message"))
	in.killAt(append(slices.Clone(save), "--rate", "1/s"), func() bool { return exists(messages + ".partial") })
	in.operate(save...).expect(t, exitOK)
	in.killAt(pause, func() bool { return l.number("count(*) from inbox_pauses where worker = ''") > 0 })
	in.operate(pause...).expect(t, exitOK)
	in.operate(preview...).lacks(t, "skipped")
	in.revertSaved(messages)
	in.killUndo(undo)
	in.operate(undo...).expect(t, exitOK, "undone: "+display.Plural(int64(wrong), "key"))
	in.operate(resume...).expect(t, exitOK, "resumed")
	in.operate(resume...).expect(t, exitOK, "was not paused")
	in.killWhen("bookings where id like 'backlog%' and kind = 'paid'", run)
	in.operate(run...).expect(t, exitOK, "This continues the replay", "The repair is complete")

	noError(t, errors.Join(os.Remove(messages), os.Rename(keys, keys+".done")))
	in.operate(plan...).expect(t, exitNotFound, "nothing to repair")
	noError(t, os.Rename(keys+".done", keys))
	in.operate(save...).expect(t, exitNotFound, "no key of the file has yet to run again")
	in.operate(undo...).expect(t, exitOK, "undone: 0 keys", "handled again since the plan")
	in.operate(run...).expect(t, exitOK, "delivered 0 messages")
	in.wantExact(published + stopTraffic())
}

// happenInProcesses returns the period of the faulty release, and how many of its own events must be booked in the end.
func (in *incident) happenInProcesses(log *realLog) (from, to string, published int) {
	publish := func(prefix string, age time.Duration) {
		for i := range 20 {
			m := in.event(fmt.Sprint(prefix, i), []string{"paid", "shipped"}[i%2], i%ledgerOrders)
			m.Time = m.Time.Add(-age)
			in.publish(m)
			published++
		}
	}
	awaitAll := func() { in.await("count(*) from bookings where id not like 'live%' and id <> 'erased'", published) }
	stop := in.deploy(log.release)
	publish("before", 0)
	awaitAll()
	stop()

	publish("backlog", 0)
	from = nextMoment()
	faulty := log.release
	faulty.IsFaulty = true
	stop = in.deploy(faulty)
	publish("late", 48*time.Hour)
	publish("early", -30*time.Minute)
	in.publish(in.events("parked0", "parked1")...)
	published += 2
	const ownOrder = 9 // The test can erase its booking without a pause.
	in.exec(fmt.Sprintf("insert into totals values (%d, 0)", ownOrder))
	in.publish(in.event("erased", "paid", ownOrder))
	awaitAll()
	in.await("count(*) from bookings where id = 'erased'", 1)
	in.operate("forget", "erased", "--note", "request", "--yes").expect(in.t, exitNotFound, "nothing to erase")
	in.exec("delete from bookings where id = 'erased'", fmt.Sprintf("update totals set total = 0 where id = %d", ownOrder))
	stop()

	to = nextMoment()
	in.deploy(log.release)
	publish("after", 0)
	awaitAll()
	return from, to, published
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// killAt runs a command in a process of its own, and kills that as soon as a condition holds.
func (in *incident) killAt(line []string, isDue func() bool) {
	in.t.Helper()
	command, stderr := programCommand(in.t, in.withDatabase(line)...)
	noError(in.t, command.Start())
	ended := make(chan error, 1)
	go func() { ended <- command.Wait() }()
	for len(ended) == 0 && !isDue() {
		retry.Sleep(in.t.Context(), time.Millisecond)
	}
	_ = command.Process.Kill() // It may have ended.
	if code := exitCodeOf(in.t, <-ended); code >= 0 {
		in.t.Fatalf("%q had ended with exit code %d: %s", line, code, stderr)
	}
}

// killUndo kills the undo inside its transaction, while it waits for a key that the test has locked.
func (in *incident) killUndo(line []string) {
	const lock = "select count(*) from (select 1 as one from inbox where tenant = '' and consumer = 'billing' and message_key = '%s' for update skip locked) as free"
	tx, err := in.db.BeginTx(in.t.Context(), nil)
	noError(in.t, err)
	defer func() { noError(in.t, tx.Rollback()) }()
	noError(in.t, tx.QueryRowContext(in.t.Context(), fmt.Sprintf(lock, "parked1")).Scan(new(int)))
	in.killAt(line, func() bool { return in.number(strings.TrimPrefix(fmt.Sprintf(lock, "backlog0"), "select ")) == 0 })
}

// revertSaved takes back the faulty booking of each saved message, in one transaction.
func (in *incident) revertSaved(path string) {
	text, err := os.ReadFile(path)
	noError(in.t, err)
	tx, err := in.db.BeginTx(in.t.Context(), nil)
	noError(in.t, err)
	for line := range bytes.Lines(text) {
		var saved struct {
			Key     string `json:"message_key"`
			Content struct{ Body struct{ Text string } }
		}
		var b booking
		noError(in.t, json.Unmarshal(line, &saved))
		noError(in.t, json.Unmarshal([]byte(saved.Content.Body.Text), &b))
		_, err := tx.ExecContext(in.t.Context(), in.rebind("update totals set total = total - 100 where id = $1"), b.Order)
		noError(in.t, err)
		_, err = tx.ExecContext(in.t.Context(), in.rebind("delete from bookings where id = $1"), saved.Key)
		noError(in.t, err)
	}
	noError(in.t, tx.Commit())
}

// Only some events of the type were skipped, and the others must not run twice.
func TestDocumentedRepairOfSkippedMessages(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		r := newRepair(newLedger(term))
		r.onEach(func(_ *inbox.Message, b *booking) error {
			if b.Order%2 == 0 {
				return inbox.Skip("no route")
			}
			return nil
		})
		r.start(r.queue.Source(), inbox.Config{})
		source := r.file(r.handled(numbered("e", 5)...)...)
		r.between.Store(nil)
		r.plan(source).expect(t, exitOK, "Skip for 3 messages")
		noError(t, os.Remove(r.path))
		lines := (&incident{ledger: r.ledger}).commands("The handler skipped them", []string{
			"kafka:orders", source, "2026-12-30T09:00Z", r.from, "2026-12-30T14:00Z", r.to, "keys.jsonl", r.path, "'new route'", "why",
		})
		for _, line := range lines[:3] {
			r.operate(line...).expect(t, exitOK, "3 keys")
		}
		r.wantExact(5)
	})
}
