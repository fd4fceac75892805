package advice

import (
	"context"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// In the SQL, @ precedes a table's name, and braces hold a macro; see internal/sqlstore/macros.md.

// unpublishedAfter is the age at which an outbox message causes a finding.
const unpublishedAfter = time.Minute

// The rows that Unpublished examines. It reads only the first rows, which in inbox_outbox are roughly the oldest.
const (
	outboxRows    = `select destination, created_at from @inbox_outbox where true`
	scheduledRows = `select destination, created_at from @inbox_scheduled where due_at < {start} - {interval $1}`
	// notPaused leaves out the destinations that an operator has paused.
	notPaused = ` and not (destination {in select p.destination from @inbox_pauses as p
  where p.worker = '' and (p.until is null or p.until > {start})})`
)

// runningJobs selects the jobs that a process has marked as running. Migration runningSince has added that mark.
const (
	runningJobs  = ` from @inbox_outbox as r where r.destination like 'job:%' and r.run_until > {start})`
	runningSince = 15
)

// overdueChecks lists the findings of Unpublished.
var overdueChecks = []struct {
	name, rows      string
	ofRunning       string // a further condition on rows, if the schema marks running jobs
	needsRunning    bool   // without those marks, the check does not apply
	problem, advice string
}{
	{
		name: "inbox_outbox", rows: outboxRows, ofRunning: ` and destination not in (select r.destination` + runningJobs,
		problem: "Outbox messages have waited for more than a minute.",
		advice:  "Make sure that a process calls Outbox.Run with a publisher for the destination, or runs the job of that name. If one does, see its log and `ackafter outbox list --refused`.",
	},
	{
		name: "inbox_outbox", rows: outboxRows, needsRunning: true,
		ofRunning: ` and destination like 'job:%' and destination in (select r.destination` + runningJobs +
			` and (destination, lane) not in (select r.destination, r.lane` + runningJobs,
		problem: "Jobs have waited for more than a minute, while others of the same name are running.",
		advice:  "Add workers or processes, or speed up the handler.",
	},
	{
		name: "inbox_scheduled", rows: scheduledRows,
		problem: "Scheduled outbox messages have been due for more than a minute.",
		advice:  "Make sure that a process calls Outbox.Run with a publisher for the destination, or runs the job of that name.",
	},
}

// Unpublished warns of outbox messages that should have been sent long ago, unless their destination is paused. A
// running job and the later jobs of its lane do not count. It skips a service that is starting, whose relay may be
// about to send them. hasTable is the database's query for whether the table $1 is available.
func Unpublished(ctx context.Context, s Scanner, expand func(string) string, hasTable string, r driver.AdviceRequest) (Findings, error) {
	if r.Starting {
		return nil, nil
	}
	var hasPauses bool
	if err := s.Scan(ctx, hasTable, []any{expand("@inbox_pauses")}, &hasPauses); err != nil {
		return nil, err
	}
	var l Findings
	for _, t := range overdueChecks {
		var has bool
		if err := s.Scan(ctx, hasTable, []any{expand("@" + t.name)}, &has); err != nil {
			return nil, err
		} else if !has {
			continue
		}
		rows := t.rows
		if t.ofRunning != "" {
			var applied int
			if err := s.Scan(ctx, expand(`select coalesce(max(applied), 0) from @inbox_schema`), nil, &applied); err != nil {
				return nil, err
			}
			if applied >= runningSince {
				rows += t.ofRunning
			} else if t.needsRunning {
				continue
			}
		}
		if hasPauses {
			rows += notPaused
		}
		var n int
		var destination string
		count := `select count(*), coalesce(min(destination), '') from (` + rows + ` limit $2) x where created_at < {now} - {interval $1}`
		if err := s.Scan(ctx, expand(count), []any{unpublishedAfter.Microseconds(), maxOverdue}, &n, &destination); err != nil {
			return nil, err
		}
		l.AddIf(n > 0, Finding{
			Severity: driver.SeverityWarning, Code: "outbox_overdue", Setting: t.name, Value: fmt.Sprintf("at least %d, some for %q", n, destination),
			Meaning: t.problem,
			Advice:  t.advice,
		})
	}
	return l, nil
}
