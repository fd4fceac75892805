package operations

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/health/workstate"
)

// stateAdvice has the states that can be findings.
var stateAdvice = map[driver.WorkState]string{
	driver.Disconnected: "Repair the server, or the network or the credentials for it. Work resumes without a restart.",
	driver.Failing:      "Repair the cause of the error. Until then, a pause keeps the messages from using their attempts.",
	driver.Stuck:        "See what its oldest running keys wait for: `ackafter stats` lists them.",
	driver.Down:         "Read the log of its last process, and start one. For a consumer that is no longer used, run `ackafter consumer retire`.",
	driver.Stopped:      "Start an instance, or discard the messages.",
}

// stateFindings reports the states of a consumer, or with an empty name those of all consumers and relays.
func (a *Admin) stateFindings(ctx context.Context, consumer string) (found []inbox.Finding, err error) {
	stats, err := a.readStates(ctx, consumer)
	if err != nil {
		return nil, err
	}
	for _, c := range stats.Consumers {
		state := stats.States[c.Name]
		subject := "consumer " + c.Name
		if workstate.IsTrouble(state.State) || state.ParkedDue {
			found = append(found, stateFinding(subject, state.Status()))
		}
		if state.Reason == workstate.SomeKeepFailing {
			found = append(found, inbox.Finding{
				Code: "retrying", Severity: inbox.SeverityWarning, Setting: subject, Value: state.Reason,
				Meaning: "They become dead letters when their attempts are used up: " + workstate.Cause(state.Status()), Advice: stateAdvice[driver.Failing],
			})
		}
		pause := workstate.OperatorPause(stats.Pauses, c.Name, "")
		found = append(found, pauseFindings(subject, pause, state.Reports, state.NotPaused)...)
	}
	for _, d := range workstate.Destinations(stats.Relays, stats.Pauses) {
		subject := "destination " + d.Name
		if workstate.IsTrouble(d.State) {
			found = append(found, stateFinding(subject, d.WorkStatus))
		}
		found = append(found, pauseFindings(subject, workstate.OperatorPause(stats.Pauses, "", d.Name), d.Reports, d.NotPaused)...)
	}
	return found, nil
}

// stateFinding is never an error, so that a check does not block the deployment that repairs the state.
func stateFinding(subject string, s driver.WorkStatus) inbox.Finding {
	f := inbox.Finding{
		Code: string(s.State), Severity: inbox.SeverityWarning, Setting: subject, Value: string(s.State),
		Meaning: "Work does not get done: " + workstate.Cause(s), Advice: stateAdvice[s.State],
	}
	if health.IsRowSecurityReason(s.Reason) {
		f.Advice = health.RowSecurityFinding("").Advice
	}
	if s.Reason == "" {
		f.Meaning = "Work does not get done."
	}
	if !s.Since.IsZero() {
		f.Value += " since " + s.Since.UTC().Format(time.RFC3339)
	}
	if s.State == driver.Stopped { // A deployment may stop all instances before its check.
		f.Severity = inbox.SeverityInfo
	}
	return f
}

// pauseFindings reports the instances that have had time to obey a pause, and have not. pause may be nil.
func pauseFindings(subject string, pause *driver.Pause, reports []driver.Instance, notPaused []string) []inbox.Finding {
	var late []string
	for _, i := range reports {
		if i.Live && slices.Contains(notPaused, i.Worker) && i.Beat.Sub(pause.Since) > workstate.ObeyWithin {
			late = append(late, i.Worker)
		}
	}
	if late == nil {
		return nil
	}
	return []inbox.Finding{{
		Code: "pause_ignored", Severity: inbox.SeverityWarning, Setting: subject, Value: "not paused: " + strings.Join(late, ", "),
		Meaning: "These processes go on working.", Advice: "Their logs say why they cannot read inbox_pauses. Repair that, or stop them.",
	}}
}
