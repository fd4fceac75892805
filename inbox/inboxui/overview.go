package inboxui

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/internal/display"
	"github.com/ackafter/ackafter/internal/findings"
	"github.com/ackafter/ackafter/internal/timeinput"
)

// periods are the lengths of the chart that a user can choose.
var periods = []string{"5m", "1h", "24h"}

const defaultPeriod = "1h"

// restrictions are the codes of findings that are errors for a consumer, but normal for an operator's connection.
var restrictions = []string{"privileges", "read_only", "standby"}

// overview is the data of the template "overview".
type overview struct {
	inboxadmin.Summary
	Cards        []*consumerCard
	Destinations []destination
	Periods      []string
	Period       string
	// Shortened is how much time the charts cover, if that is less than Period.
	Shortened  string
	Findings   []inbox.Finding
	Unsafe     bool // a finding is an error
	Restricted bool // a consumer could not run on the dashboard's connection
	// The page is still useful if one of these parts fails.
	ChartError, FindingsError *statusError
	// NoStates is why the states of instances are unknown, or empty.
	NoStates string
}

// consumerCard is the part of the overview for one consumer.
type consumerCard struct {
	inboxadmin.ConsumerStats
	inboxadmin.ConsumerState
	Pending int64
	Chart   *chart // nil if its keys cannot be counted
	Pause   pauseState
}

// stateTones are the CSS classes of the states.
var stateTones = map[driver.WorkState]string{
	driver.Working: "good", driver.Idle: "good", driver.Lagging: "warn", driver.Paused: "warn", driver.Stuck: "bad", driver.Down: "bad",
}

// Tone returns the CSS class of the card's state.
func (c *consumerCard) Tone() string { return stateTones[c.State] }

// Behind reports whether the card shows its running keys without a click.
func (c *consumerCard) Behind() bool { return c.State == driver.Stuck || c.State == driver.Lagging }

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
		if !slices.ContainsFunc(v.Consumers, func(c inboxadmin.ConsumerStats) bool { return c.Name == name }) {
			v.Consumers = append(v.Consumers, inboxadmin.ConsumerStats{Consumer: inboxadmin.Consumer{Name: name}})
		}
	}
	slices.SortFunc(v.Consumers, func(a, b inboxadmin.ConsumerStats) int { return cmp.Compare(a.Name, b.Name) })
	for _, c := range v.Consumers {
		card := &consumerCard{ConsumerStats: c, ConsumerState: v.States[c.Name], Pending: c.Retry + c.Waiting, Chart: newChart(&activity, c.Name)}
		card.Pause = r.pauseState(pauseTarget{Consumer: c.Name}, v.Pauses)
		// The Idempotency-Key middleware obeys no pause, and sends no heartbeat.
		card.Pause.Pausable = card.Pause.Pausable && (card.State != "" || c.Instances > 0)
		if c.Name == cmp.Or(r.query.Get("consumer"), c.Name) {
			v.Cards = append(v.Cards, card)
		}
	}
	if v.Destinations = r.destinations(&v.Summary); v.InstancesErr != nil {
		v.NoStates = v.InstancesErr.Error()
	}
	if v.Findings, err = r.admin.Findings(ctx, driver.AdviceRequest{}); err != nil {
		v.FindingsError = r.explain(err)
	}
	v.Findings = slices.DeleteFunc(v.Findings, func(f inbox.Finding) bool {
		own := slices.Contains(restrictions, f.Code)
		v.Restricted = v.Restricted || own
		return own
	})
	findings.Accept(v.Findings, r.cfg.AcceptFindings)
	inbox.SortFindings(v.Findings)
	v.Unsafe = slices.ContainsFunc(v.Findings, func(f inbox.Finding) bool { return f.Severity == inbox.SeverityError })
	return page{template: "overview", title: "Overview", data: v, refresh: r.query.Get("refresh") != ""}, nil
}
