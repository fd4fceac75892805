package inboxui

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/internal/text/timeinput"
	"github.com/ackafter/ackafter/keyfunc"
)

// periods are the lengths of the chart that a user can choose.
var periods = []string{"5m", "1h", "24h"}

const defaultPeriod = "1h"

// restrictions are the codes of findings that would be problems for a consumer's connection, but are normal for the
// dashboard's. The overview does not list them.
var restrictions = []string{health.PrivilegesCode, health.OutboxPrivilegesCode, "read_only", "standby"}

// overview is the data of the template "overview".
type overview struct {
	operations.Summary
	Cards        []*consumerCard
	Retired      []operations.ConsumerStats // these have no card
	JobRows      []jobSummary
	Schedules    []operations.Schedule
	Destinations []destination
	Periods      []string
	Period       string
	// Shortened is how much time the charts cover, if that is less than Period.
	Shortened  string
	Findings   []inbox.Finding
	Unsafe     bool // a finding is an error
	Lost       bool // a report of lost commits needs an operator
	Restricted bool // a consumer could not run on the dashboard's connection
	// The page is still useful if one of these parts fails.
	ChartError, SchedulesError, FindingsError *statusError
}

// consumerCard is the part of the overview for one consumer.
type consumerCard struct {
	operations.ConsumerStats
	operations.ConsumerState
	// Pending counts the parked messages that will run again. Shown is the consumer's state as the page shows it, and
	// Processes has that of each instance.
	Pending   int64
	Chart     *chart // nil if its keys cannot be counted
	Pause     pauseState
	Shown     shownState
	Processes []shownInstance
}

// Retirable reports whether the card offers to retire the name, which hides a consumer that is no longer used. The
// consumer must have run before, and show no sign of being in use.
func (c *consumerCard) Retirable() bool {
	servesCalls := c.State == "" && c.Chart != nil && c.Chart.Total > 0 // Handled keys without a heartbeat come from a caller of Process.
	return c.Registered && c.Instances == 0 && c.State != driver.Retired && !c.IsAPI() && !servesCalls
}

// PendingState returns the state of the parked messages to which the number Pending links.
func (c *consumerCard) PendingState() string {
	if c.Waiting > 0 && c.Retry == 0 {
		return string(driver.ParkedWaiting)
	}
	return string(driver.ParkedRetry)
}

// middlewareKey is the key definition that an idempotency.Middleware registers.
var middlewareKey = keyfunc.Header("idempotency-key", "method", "path", "query").Definition()

// IsAPI reports whether the name is that of an Idempotency-Key middleware, which sends no heartbeats.
func (c *consumerCard) IsAPI() bool { return c.KeyDefinition == middlewareKey }

// Behind reports whether the consumer is stuck, is lagging or ignores a pause. The card then shows its running keys and
// instances without a click.
func (c *consumerCard) Behind() bool {
	return c.State == driver.Stuck || c.State == driver.Lagging || len(c.NotPaused) > 0
}

// newCard returns the card of one consumer. activity may be nil.
func (r *request) newCard(c operations.ConsumerStats, s *operations.Summary, activity *chart) *consumerCard {
	card := &consumerCard{ConsumerStats: c, ConsumerState: s.States[c.Name], Pending: c.Retry + c.Waiting, Chart: activity}
	card.Shown = r.showState(card.Status(), workload{isDue: card.ParkedDue, notPaused: card.NotPaused})
	card.Pause = r.pauseState(pauseTarget{Consumer: c.Name}, s.Pauses)
	// The Idempotency-Key middleware obeys no pause, and sends no heartbeat.
	mayObey := card.State != "" || c.Instances > 0 || card.Pause.ByOperator
	card.Pause.Pausable = card.Pause.Pausable && mayObey
	for _, i := range card.Reports {
		card.Processes = append(card.Processes, shownInstance{i, r.showState(workstate.Of(&i), workload{})})
	}
	return card
}

// getOverview shows a card for each consumer, those in trouble first, followed by the jobs, the schedules, the outbox
// destinations and the findings about the database's settings.
func getOverview(ctx context.Context, r *request) (response, error) {
	v := overview{Periods: periods, Period: cmp.Or(r.query.Get("period"), defaultPeriod)}
	period, err := timeinput.Duration(v.Period)
	if err != nil || !slices.Contains(periods, v.Period) {
		return nil, failf(http.StatusBadRequest, `The parameter "period" must be one of %v.`, periods)
	}
	if v.Summary, err = r.admin.Summary(ctx); err != nil {
		return nil, err
	}
	activity, err := r.admin.Activity(ctx, period)
	if err != nil {
		v.ChartError = r.explain(err)
	} else if activity.Shortened {
		v.Shortened = display.Span(activity.Step * time.Duration(activity.Intervals))
	}
	// A consumer that only calls Store.Claim has keys but no registration.
	for name := range activity.Handled {
		if !slices.ContainsFunc(v.Consumers, func(c operations.ConsumerStats) bool { return c.Name == name }) {
			v.Consumers = append(v.Consumers, operations.ConsumerStats{Name: name})
		}
	}
	slices.SortFunc(v.Consumers, func(a, b operations.ConsumerStats) int { return cmp.Compare(a.Name, b.Name) })
	for _, c := range v.Consumers {
		switch selected := r.query.Get("consumer"); {
		case selected == "" && v.States[c.Name].State == driver.Retired:
			v.Retired = append(v.Retired, c)
		case selected == "" || selected == c.Name:
			v.Cards = append(v.Cards, r.newCard(c, &v.Summary, newChart(&activity, c.Name)))
		}
	}
	slices.SortStableFunc(v.Cards, func(a, b *consumerCard) int {
		ignoredPausesFirst := cmp.Compare(len(b.NotPaused), len(a.NotPaused))
		withDeadLettersFirst := cmp.Compare(min(b.Dead, 1), min(a.Dead, 1))
		return cmp.Or(workstate.TroubleFirst(a.Status(), b.Status()), ignoredPausesFirst, withDeadLettersFirst)
	})
	v.Destinations = r.destinations(&v.Summary)
	v.addJobs(ctx, r)
	if v.Findings, err = r.admin.Findings(ctx, driver.AdviceRequest{}); err != nil {
		v.FindingsError = r.explain(err)
	}
	v.Findings = slices.DeleteFunc(v.Findings, func(f inbox.Finding) bool {
		own := slices.Contains(restrictions, f.Code)
		v.Restricted = v.Restricted || own
		return own
	})
	health.AcceptFindings(v.Findings, r.cfg.AcceptFindings)
	health.SortFindings(v.Findings)
	v.Unsafe = slices.ContainsFunc(v.Findings, func(f inbox.Finding) bool { return f.Severity == inbox.SeverityError })
	v.Lost = slices.ContainsFunc(v.Findings, func(f inbox.Finding) bool { return f.Code == health.LossCode && f.Severity == inbox.SeverityWarning })
	return page{template: "overview", title: "Overview", data: v, refresh: r.query.Get("refresh") != ""}, nil
}

// addJobs moves the cards and the destinations of jobs into one table, and reads the schedules. A job that the URL selects
// keeps its card.
func (v *overview) addJobs(ctx context.Context, r *request) {
	selected := r.query.Get("consumer")
	isJob := func(c *consumerCard) bool { return slices.Contains(v.Jobs, c.Name) }
	v.JobRows = jobSummaries(slices.DeleteFunc(slices.Clone(v.Cards), func(c *consumerCard) bool { return !isJob(c) }), v.Destinations)
	v.Destinations = slices.DeleteFunc(v.Destinations, destination.isJob)
	var err error
	if v.Schedules, err = r.admin.Schedules(ctx, selected); err != nil {
		v.SchedulesError = r.explain(err)
	}
	if selected == "" {
		v.Cards = slices.DeleteFunc(v.Cards, isJob)
	} else {
		v.JobRows = slices.DeleteFunc(v.JobRows, func(j jobSummary) bool { return j.Name != selected })
	}
}
