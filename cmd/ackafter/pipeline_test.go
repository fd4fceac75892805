package main

import (
	"testing"
	"time"
)

// charged fills the database with two runs of pipelines: a finished one, and one that
// stopped in a call.
func charged(t *testing.T, term *terminal) {
	t.Helper()
	term.must("migrate", "up")
	term.insertConsumer("shop", "json:orderId;v1")
	for _, key := range []string{"A1", "A2"} {
		status, call, finished := "done", "done", term.moment(ago(time.Minute))
		var result []byte
		if key == "A2" {
			status, call, finished = "processing", "started", nil
		} else {
			result = []byte(`{"id":"ch_1"}`)
		}
		term.insertKey(keyRow{consumer: "shop", key: key, status: status, processed: ago(2 * time.Minute)})
		columns := []string{"consumer", "message_key", "step", "kind", "status", "request", "result", "error", "attempts", "correlation_id", "started_at", "finished_at"}
		term.insert("inbox_steps", columns, "shop", key, "reserve", "tx", "done", nil, []byte(`{}`), "", 1, "", term.moment(ago(2*time.Minute)), term.moment(ago(2*time.Minute)))
		term.insert("inbox_steps", columns, "shop", key, "charge", "call", call, []byte(`{"cents":995}`), result, "", 1, "c0ffee-"+key,
			term.moment(ago(90*time.Second)), finished)
	}
	term.insertParked(parkedRow{id: 5, consumer: "shop", key: "A2", state: "dead", reason: "needs reconciliation", err: "timeout", attempts: 1, parked: ago(time.Minute)})
}

func TestPipeline(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		charged(t, term)
		term.golden("pipeline", []string{"pipeline", "list"}, []string{"pipeline", "list", "--json"}, []string{"show", "A1"}, []string{"show", "A2", "--json"},
			[]string{"pipeline", "show", "A1"}, []string{"pipeline", "list", "--consumer", "other"})
		for _, args := range [][]string{
			{}, {"--happened", "--not-happened"}, {"--not-happened", "--result", "1"}, {"--happened", "--result", "{"},
		} {
			term.run(append([]string{"pipeline", "resolve", "A2", "charge"}, args...)...).expect(t, exitUsage, "--")
		}
		term.run("pipeline", "resolve", "A1", "charge", "--happened").expect(t, exitNotFound, "no unfinished run")
		term.run("pipeline", "resolve", "A2", "reserve", "--happened").expect(t, exitNotFound, "the steps that wait: charge")
		term.run("pipeline", "resolve", "A2", "charge", "--happened", "--result", `{"id":"ch_2"}`).expect(t, exitOK, "step charge has happened", "The run resumes")
		term.run("pipeline", "list").expect(t, exitOK, "no call needs reconciliation")
		term.run("pipeline", "show", "A2").expect(t, exitOK, `"id": "ch_2"`)
		term.run("dead", "list", "--state", "retry", "--json").expect(t, exitOK, `"A2"`)
	})
}

func TestDiscardWarnsOfOpenCallsForEveryReason(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, term *terminal) {
		charged(t, term)
		term.must("dead", "discard", "5", "--note", "x")
		term.insertKey(keyRow{consumer: "shop", key: "A3", status: "processing", processed: ago(time.Minute)})
		term.insert("inbox_steps", []string{"consumer", "message_key", "step", "kind", "status", "error", "attempts", "correlation_id", "started_at"},
			"shop", "A3", "charge", "call", "started", "timeout", 1, "c0ffee-A3", term.moment(ago(time.Minute)))
		term.insertParked(parkedRow{id: 6, consumer: "shop", key: "A3", state: "dead", reason: "attempts exhausted", parked: ago(time.Minute)})
		term.insertParked(parkedRow{id: 7, consumer: "shop", key: "A1", state: "dead", reason: "permanent error", parked: ago(time.Minute)})
		term.insertParked(parkedRow{id: 8, consumer: "other", key: "A3", state: "dead", reason: "attempts exhausted", parked: ago(time.Minute)})
		others := term.run("dead", "discard", "7", "8", "--dry-run")
		others.expect(t, exitOK, "2 messages")
		others.lacks(t, "open call")
		term.run("dead", "discard", "--all", "--dry-run").expect(t, exitOK, "1 open call of unknown outcome")
		term.run("dead", "discard", "6", "--note", "x").expect(t, exitOK, "1 open call of unknown outcome")
	})
}

// The run of an HTTP request has no dead letter.
func TestPipelineListWithoutDeadLetter(t *testing.T) {
	t.Parallel()
	term := onSQLite(t)
	charged(t, term)
	term.insertKey(keyRow{consumer: "api", key: "req-7", status: "processing", processed: ago(time.Hour)})
	term.insert("inbox_steps", []string{"consumer", "message_key", "step", "kind", "status", "error", "attempts", "correlation_id", "started_at"},
		"api", "req-7", "charge", "call", "started", "timeout", 1, "c0ffee-7", term.moment(ago(time.Hour)))
	term.run("pipeline", "list").expect(t, exitOK, "\n5   shop      A2 ", "\n-   api       req-7  charge")
	term.run("pipeline", "list", "--json").expect(t, exitOK, `"parked_id": 5,`, `"parked_id": 0,`)
}
