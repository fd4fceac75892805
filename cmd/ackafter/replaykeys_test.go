package main

import (
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// The labels are a stored format: every later release has to read these rows.
func TestReplayPlanDuringKeyChange(t *testing.T) {
	t.Parallel()
	term := replayTerminal(t)
	const byOld, byNew, unhandled = `{"id":1,"type":"paid"}`, `{"id":2,"type":"paid"}`, `{"id":2,"type":"sent"}`
	for _, row := range []keyRow{
		{key: "1", fingerprint: sum(byOld), worker: "host:1"},
		{key: "2", fingerprint: sum(byNew), worker: "host:2 [key change 663859fa, marker for 2|paid]"},
		{key: "2|paid", fingerprint: sum(byNew), worker: "host:2 [key change 663859fa, previous key 2]"},
	} {
		row.consumer = "billing"
		row.processed = ago(time.Hour)
		term.insertKey(row)
	}
	wantPlan := func(rows ...string) {
		t.Helper()
		term.stdin = strings.NewReader(exportLine(1, byOld) + exportLine(2, byNew) + exportLine(3, unhandled))
		term.run("replay", "plan", "-", "--consumer", "billing").rows(t, rows...)
	}
	wantPlan("new 0 the", "replay 2 already", "conflict 1 the")
	term.report(driver.Instance{Consumer: "billing", ID: "a", Settings: []string{"Key=json:id,type;v1", "PreviousKey=json:id;v1"}})
	wantPlan("new 1 the", "replay 2 already", "conflict 0 the")
}

func TestReplayPlanWarnsOfReplacedKey(t *testing.T) {
	t.Parallel()
	term := replayTerminal(t)
	term.report(driver.Instance{Consumer: "billing", ID: "a", Settings: []string{"ReplacesKey=json:order;v1"}})
	term.run("replay", "plan", "file:"+ordersFile(t), "--consumer", "billing").expect(t, exitOK, "WARNING: the key was json:order;v1", "Config.PreviousKey")
}
