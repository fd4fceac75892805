package operations

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health"
	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/intake"
	"github.com/ackafter/ackafter/internal/schema/tables"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// This file collects the problems that `ackafter check` reports. The type Admin is declared in admin.go.

// Findings returns the problems that `ackafter check` reports, the most severe first. It changes no row.
//
// It checks the database's settings, the inbox tables, the role's privileges, and the states of consumers and relays. It
// checks whether most messages of a source are rejected as outside the window (older than the keys that are kept), and
// whether processes use one name for different things. It also lists the open repairs, the overdue schedules, the reports
// of lost commits and the sequences that lag behind their tables, and counts the undone keys that have not run again.
//
// With an error it also returns the findings so far, for example with inbox.ErrNoSchema. The findings
// are nil only if it could not read the settings.
func (a *Admin) Findings(ctx context.Context, r driver.AdviceRequest) ([]inbox.Finding, error) {
	tablesErr := a.store.Check(ctx)
	privileges, accessErr := a.privilegeFindings(ctx)
	if tablesErr != nil && errors.Is(accessErr, inbox.ErrPrivilege) {
		return privileges, accessErr // The role cannot read the tables, or does not see them.
	}
	advice, err := a.store.Advise(ctx, r)
	if err != nil {
		return privileges, err
	}
	found := append([]inbox.Finding{}, inbox.WithStoreError(advice, tablesErr)...)
	found = append(found, privileges...)
	err = tablesErr
	if err == nil {
		refused, refusedErr := a.refusedSources(ctx, r.Consumer)
		states, statesErr := a.stateFindings(ctx, r.Consumer)
		losses, lossesErr := a.lossFindings(ctx, r.Consumer)
		sequences := health.NewSequences(a.store.Checkpoints()).Check(ctx)
		undone, undoneErr := a.undoneFindings(ctx, r.Consumer)
		repairs, repairsErr := a.repairFindings(ctx, r.Consumer)
		progress, progressErr := a.progressFindings(ctx, r.Consumer)
		schedules, schedulesErr := a.scheduleFindings(ctx, r.Consumer)
		found = append(found, slices.Concat(refused, states, losses, sequences, undone, repairs, progress, schedules)...)
		err = cmp.Or(refusedErr, statesErr, lossesErr, undoneErr, repairsErr, progressErr, schedulesErr)
		if !errors.Is(accessErr, inbox.ErrPrivilege) {
			err = cmp.Or(accessErr, err)
		}
	}
	health.SortFindings(found)
	return found, err
}

// privilegeFindings reports the privileges that the role lacks to run a consumer, and returns the error that a consumer
// would get. Missing privileges for the outbox are reported only if the role has some of them, and only as information,
// because a service may add messages without relaying them.
func (a *Admin) privilegeFindings(ctx context.Context) (found []inbox.Finding, err error) {
	err = a.store.CheckAccess(ctx, tables.Service)
	if denied, ok := errors.AsType[*driver.PrivilegeError](err); ok {
		found = append(found, health.PrivilegeFinding(denied))
	} else if err != nil {
		return nil, err
	}
	denied, ok := errors.AsType[*driver.PrivilegeError](a.store.CheckAccess(ctx, tables.Outbox))
	if !ok {
		return found, err
	}
	var hasSome, lacksSome bool
	for _, t := range tables.All {
		if t.Readers == tables.Relay { // a table of the outbox
			hasSome = hasSome || denied.Missing[t.Name] != t.For(tables.Outbox)
			lacksSome = lacksSome || denied.Missing[t.Name] != 0
		}
	}
	if hasSome && lacksSome {
		f := health.PrivilegeFinding(denied)
		f.Code = health.OutboxPrivilegesCode
		f.Severity = inbox.SeverityInfo
		f.Meaning = "The role has only some of the privileges for the outbox. A relay needs them, but Outbox.Add needs only insert."
		found = append(found, f)
	}
	return found, err
}

// refusedSource is a source of which health.ManyOutsideWindow messages were rejected as outside the window. since is the
// time of the oldest of those rejections.
type refusedSource struct {
	consumer, source string
	since            time.Time
}

// refusedSources reports the sources whose messages are mostly rejected as outside the window. It takes each source's
// last health.ManyOutsideWindow rejections, and reports the source if fewer messages than that have run since the oldest
// rejection. In a large table it counts only the keys that recentKeys selects. An empty consumer means all.
func (a *Admin) refusedSources(ctx context.Context, consumer string) (found []inbox.Finding, err error) {
	var sources []refusedSource
	var oldest time.Time
	// For each source, find its ManyOutsideWindow-th newest rejection ($3), among the newest ReadLimit ($4) of all.
	err = a.query(ctx, `select consumer, source, parked_at from (
  select consumer, source, parked_at, row_number() over (partition by consumer, source order by id desc) as n
  from (select id, consumer, source, parked_at from @inbox_parked where state = 'dead' and reason = $2 and `+selectedConsumer+`
    order by id desc limit $4) as newest) as refused
where n = $3`, func(rows sqlstore.Rows) error {
		var s refusedSource
		err := rows.Scan(&s.consumer, &s.source, (*column.Time)(&s.since))
		sources = append(sources, s)
		oldest = timestamp.Earliest(oldest, s.since)
		return err
	}, consumer, string(inbox.ReasonOutsideWindow), health.ManyOutsideWindow, ReadLimit)
	if err == nil && len(sources) > 0 {
		sources, err = a.withFewRuns(ctx, sources, oldest)
	}
	if err != nil {
		return nil, fmt.Errorf("inboxadmin: count messages outside the window: %w", err)
	}
	for _, s := range sources {
		found = append(found, inbox.Finding{
			Code: health.OutsideWindowCode, Severity: inbox.SeverityWarning, Setting: "consumer " + s.consumer, Value: s.source,
			Meaning: health.OutsideWindowMeaning, Advice: health.OutsideWindowAdvice(s.consumer, s.source),
		})
	}
	return found, nil
}

// withFewRuns returns the sources of which fewer than health.ManyOutsideWindow messages have run since their
// rejections. It also leaves out those whose consumer's keys cannot be counted. oldest is the earliest of the sources'
// since times.
func (a *Admin) withFewRuns(ctx context.Context, sources []refusedSource, oldest time.Time) ([]refusedSource, error) {
	now, err := a.Now(ctx)
	if err != nil {
		return nil, err
	}
	recent, err := a.recentKeys(ctx, oldest, now)
	if err != nil {
		return nil, err
	}
	list := sqlstore.List(sources, func(s refusedSource) []any { return []any{s.consumer, s.source, s.since.UnixMicro()} })
	where, args := recent.condition(list, health.ManyOutsideWindow)
	recovered := map[[2]string]bool{}
	err = a.query(ctx, `with r as materialized (select t.consumer, t.source, {time t.since} as since from {list $1 consumer text, source text, since bigint} as t)
select r.consumer, r.source from @inbox as i cross join r
where (`+where+`) and i.consumer = r.consumer and i.source = r.source and i.processed_at >= r.since
group by r.consumer, r.source having count(*) >= $2`, func(rows sqlstore.Rows) error {
		var consumer, source string
		err := rows.Scan(&consumer, &source)
		recovered[[2]string{consumer, source}] = true
		return err
	}, args...)
	return slices.DeleteFunc(sources, func(s refusedSource) bool {
		return recovered[[2]string{s.consumer, s.source}] || !recent.includes(s.consumer)
	}), err
}

// groupTopic is a topic as one consumer group reads it.
type groupTopic struct{ group, endpoint string }

// unreportedPartitions describes the Kafka partitions that no live instance reports as its own, or returns "". Their
// owner may have crashed, may have lost its database connection, or may be another program. A group is skipped if one of
// its members does not list its partitions, as happens while the member joins.
func unreportedPartitions(live []*driver.Instance) string {
	counts := map[groupTopic]int{}
	reported := map[groupTopic][]int32{}
	unlisted := map[string]bool{}
	for _, i := range live {
		report, _ := intake.Decode(i.Intake)
		if report.Partitions == nil {
			unlisted[i.Group] = true
			continue
		}
		for _, p := range *report.Partitions {
			topic := groupTopic{p.Group, p.Endpoint}
			counts[topic] = max(counts[topic], p.Count)
			reported[topic] = append(reported[topic], p.Own...)
		}
	}
	var gaps []string
	for topic, count := range counts {
		slices.Sort(reported[topic])
		if missing := count - len(slices.Compact(reported[topic])); missing > 0 && !unlisted[topic.group] {
			gaps = append(gaps, fmt.Sprintf("%d of %d in %s", missing, count, topic.endpoint))
		}
	}
	slices.Sort(gaps)
	return strings.Join(gaps, ", ")
}

// withUnreported raises a consumer's status to at least Lagging, because no live instance reports some of its partitions.
// gaps describes those partitions.
func withUnreported(status driver.WorkStatus, gaps string, reports []driver.Instance) driver.WorkStatus {
	if workstate.Rank(status.State) >= workstate.Rank(driver.Lagging) {
		return status
	}
	var lastChange time.Time // of the set of instances
	for n := range reports {
		if i := &reports[n]; i.Live {
			lastChange = timestamp.Latest(lastChange, i.Started)
		} else {
			lastChange = timestamp.Latest(lastChange, i.Beat)
		}
	}
	return workstate.New(driver.Lagging, lastChange, "messages may wait in partitions that no live process reports: "+gaps, nil)
}
