package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/replay"
	"github.com/ackafter/ackafter/keyfunc"
)

// The canary also changes the key, so its rows have labels.
func TestPlanCountsKeysByProcess(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		r := newRepair(newLedger(term))
		stop := r.start(r.queue.Source(), inbox.Config{Worker: "stable-1"})
		history := r.handled("a", "b", "c")
		stop()
		r.key = keyfunc.JSON("id", "type")
		r.start(r.queue.Source(), inbox.Config{Worker: "canary [eu]", PreviousKey: keyfunc.JSON("id")})
		history = append(history, r.event("d", "paid", 0))
		r.queue.Publish(history[3])
		r.wantExact(4)
		source := r.file(history...)
		wantLines := func() {
			t.Helper()
			for _, line := range r.lines() {
				if isCanary := strings.HasPrefix(line.MessageKey, "d"); line.Worker != map[bool]string{true: "canary [eu]", false: "stable-1"}[isCanary] {
					t.Errorf("key %q names the worker %q", line.MessageKey, line.Worker)
				}
			}
		}
		r.plan(source).rows(t, "HANDLED BY KEYS FIRST LAST stable-1 3", "canary [eu] 1", "keep only their lines")
		wantLines()
		var plan replay.RepairPlan
		noError(t, json.Unmarshal([]byte(r.plan(source, "--json").stdout), &plan))
		if len(plan.Workers) != 2 || plan.Workers[1].Worker != "canary [eu]" || plan.Workers[1].Keys != 1 {
			t.Errorf("the workers are %+v", plan.Workers)
		}
		saved := filepath.Join(t.TempDir(), "messages.jsonl")
		r.operate("replay", "run", source, "--keys", r.path, "--to", "file:"+saved).expect(t, exitOK)
		text, err := os.ReadFile(saved)
		noError(t, err)
		if n := strings.Count(string(text), `"worker":"stable-1"`); n != 3 {
			t.Errorf("%d saved messages name the stable process, want 3", n)
		}
		noError(t, os.Remove(r.path))
		r.operate("replay", "plan", source, "--consumer", "billing", "--keys", r.path).rows(t, "stable-1 3", "canary [eu] 1")
		wantLines()
	})
}

// correct makes a dead letter of an event, and corrects it.
func (r *repair) correct(id string) *broker.Message {
	r.t.Helper()
	r.onEach(func(m *inbox.Message, _ *booking) error {
		if _, isCorrected := m.Headers.Get(inbox.HeaderCorrected); !isCorrected {
			return inbox.Permanent(errBug)
		}
		return nil
	})
	defer r.between.Store(nil)
	before := r.number("count(*) from inbox")
	broken := r.event(id, "paid", 0)
	r.queue.Publish(broken)
	r.await("count(*) from inbox_parked where state = 'dead'", 1)
	body := filepath.Join(r.t.TempDir(), "body.json")
	noError(r.t, os.WriteFile(body, fmt.Appendf(nil, `{"id":%q,"amount":1}`, id), 0o600))
	r.operate("dead", "correct", fmt.Sprint(r.number("max(id) from inbox_parked")), body, "--note", "why").expect(r.t, exitOK)
	r.await("count(*) from inbox", before+1)
	return broken
}

func TestEveryPlanNamesCorrectedMessages(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		r := startRepair(term, inbox.Config{})
		source := r.file(r.correct("purged"), r.handled("plain")[0], r.correct("fixed"), r.correct("unrecorded"))
		r.purge("message_key = 'purged'")
		r.exec("delete from inbox_actions where message_key = 'unrecorded'")

		byRange := []string{"replay", "plan", source, "--consumer", "billing"}
		r.operate(byRange...).rows(t, "WARNING, 3 keys: an operator has corrected", "only the original purged not stored", "fixed handled", "unrecorded handled")
		r.operate(append(byRange, "--keys", r.path)...).rows(t, "LEFT OUT of the keys, 2 keys: an operator has corrected")
		r.wantKeys("plain")
		r.plan(source).rows(t, "LEFT OUT, 2 keys: an operator has corrected")
		r.wantKeys("plain")
		r.operate("forget", "--undo", "fixed", "plain", "--consumer", "billing").expect(t, exitOK, `corrected the body of "fixed". After`)
	})
}

// The first line is of a plan, and the second of "replay undone".
func TestStoredKeyFileForms(t *testing.T) {
	t.Parallel()
	r := newRepair(newLedger(onSQLite(t)))
	r.path = "testdata/compat/keys-with-workers.jsonl"
	lines := r.lines()
	if len(lines) != 2 || lines[0].Worker != "canary:7" || *lines[0].Position != 1 || lines[1].Worker != "" || lines[1].Plan != lines[0].Plan {
		t.Errorf("the lines read as %+v", lines)
	}
}
