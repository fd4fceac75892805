package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/replay/file"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

func TestUndoKeysOfPlan(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		l := newLedger(term)
		l.key = keyfunc.JSON("ref", "type")
		l.onEach(func(m *inbox.Message, _ *booking) error { return m.SetResult("receipt") })
		l.start(l.queue.Source(), inbox.Config{Tenant: func(m *broker.Message) (string, error) { return string(m.Key), nil }})
		var history []*broker.Message
		for i, id := range []string{"--yes", " a\tb\n", `'";\|`, "😀", strings.Repeat("long", 500), "erased", "a", "a"} {
			m := l.event("short"+fmt.Sprint(i), "paid", i%2)
			quoted, err := json.Marshal(id)
			noError(t, err)
			m.Body = fmt.Appendf(nil, `{"ref":%s,%s`, quoted, m.Body[1:])
			history = append(history, m)
		}
		ofErasedTenant := l.event("gone", "paid", 2)
		ofErasedTenant.Body = fmt.Appendf(nil, `{"ref":"gone",%s`, ofErasedTenant.Body[1:])
		history = append(history, ofErasedTenant)
		l.queue.Publish(history...)
		l.wantExact(9)
		l.confirmed("forget --prefix erased").expect(t, exitOK)
		l.confirmed("forget --tenant 2").expect(t, exitOK)

		file := l.file(append(history, history[0])...)
		plan := l.operate("replay", "plan", file, "--consumer", "billing", "--tenant", "broker-key", "--keys", "-")
		undo := func(input, flags string) output {
			term.stdin = strings.NewReader(input)
			return term.run(words("forget --undo --from - --note jo " + flags)...)
		}
		undo(plan.stdout+"77\n", "--yes").expect(t, exitFailure, "line 8", "nothing was changed")
		undo(plan.stdout, "--yes --consumer mailer").expect(t, exitFailure, `is for the consumer "billing"`)
		undo(plan.stdout, "--tenant 0").expect(t, exitOK, "would be undone: 4 keys")
		l.wantRows(9, "true", "inbox")
		undo(plan.stdout, "--yes --json").expect(t, exitOK, `"keys": 7`, "file_sha256")
		if v := l.deliver(file); v.Handled != 7 || v.AlreadyHandled != 3 {
			t.Errorf("the replay: %+v", v)
		}
	})
}

// Most handlers store no result, so an erasure finds nothing to erase. Its messages must not run again all the same.
func TestUndoSkipsErasedKeysWithoutData(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		l := newLedger(term)
		l.start(l.queue.Source(), inbox.Config{Tenant: func(m *broker.Message) (string, error) { return string(m.Key), nil }})
		history := []*broker.Message{l.event("kept", "paid", 0), l.event("erased", "paid", 0), l.event("prefixed", "paid", 0), l.event("of tenant", "paid", 1)}
		l.queue.Publish(history...)
		l.wantExact(4)
		for range 2 {
			for _, erased := range []string{"erased", "--prefix prefixed", "--tenant 1", "unknown"} {
				l.confirmed("forget "+erased).expect(t, exitNotFound, "nothing to erase")
			}
		}
		l.wantRows(3, "true", "inbox_actions")
		term.stdin = strings.NewReader(l.operate("replay", "plan", l.file(history...), "--consumer", "billing", "--tenant", "broker-key", "--keys", "-").stdout)
		term.confirmed("forget --undo --from -").expect(t, exitOK, "undone: 1 key")
		l.wantRows(0, "message_key = 'kept'", "inbox")
	})
}

// A line of a later plan must not make the earlier lines count as new.
func TestUndoOfJoinedPlans(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		l := newLedger(term)
		l.start(l.queue.Source(), inbox.Config{})
		undo := func(keys string) output {
			term.stdin = strings.NewReader(keys)
			return term.confirmed("forget --undo --from -")
		}
		var joined string
		for i, id := range []string{"first", "second"} {
			m := l.event(id, "paid", 0)
			l.queue.Publish(m)
			l.wantExact(i + 1)
			file := l.file(m)
			joined += l.operate("replay", "plan", file, "--consumer", "billing", "--keys", "-").stdout
			l.exec("update totals set total = total - 1 where id = 0", "delete from bookings where id = '"+id+"'")
			undo(joined).expect(t, exitOK, "undone: 1 key")
			l.deliver(file)
			l.wantExact(i + 1)
		}
		undo(joined).lacks(t, "A replay now runs")
		undo(strings.ReplaceAll(joined, "billing", "mailer")).expect(t, exitNotFound, "mailer")
		l.wantRows(2, "true", "inbox")
	})
}

func TestUndoOfManyKeysWithDefaultTimeout(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		term.must("migrate", "up")
		term.insertKey(keyRow{consumer: "billing", key: "kept"})
		var keys bytes.Buffer
		for i := range 100_000 {
			key := fmt.Sprintf("%05d|paid", i)
			noError(t, json.NewEncoder(&keys).Encode(file.KeyLine{Consumer: "billing", MessageKey: key, HandledAt: time.Now()}))
		}
		term.exec("create table digits (n integer)", "insert into digits values (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)",
			`insert into inbox (tenant, consumer, message_key, processed_at) select '', 'billing', concat(a.n, b.n, c.n, d.n, e.n, '|paid'), i.processed_at
			from inbox as i, digits as a, digits as b, digits as c, digits as d, digits as e`)
		term.stdin = &keys
		term.confirmed("forget --undo --from -").expect(t, exitOK, "undone: 100,000 keys")
		term.wantRows(1, "true", "inbox")
	})
}
