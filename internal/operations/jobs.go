package operations

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// This file finds jobs, and tells them from other consumers. The type Admin is declared in admin.go.

// JobSearch selects the jobs whose key, timer's id or cause begins with a text. The cause is the key of the message or
// request whose handler has added the job.
type JobSearch struct {
	// Text must be whole parts, as for MatchParts. Empty matches nothing.
	Text string
	// Prefix also accepts a Text that ends within a part, as MatchPrefix does.
	Prefix bool
	// Tenant is the job's own. Consumer is its name, or the consumer of its cause. Empty: all.
	Tenant, Consumer string
	// Limit is the maximum number of jobs. Zero or negative: 100.
	Limit int
}

// FoundJobs is the result of Admin.FindJobs.
type FoundJobs struct {
	// Jobs has the dead jobs first, then the parked, running and due ones, the timers, and the jobs that have run.
	Jobs []driver.JobRecord
	// More reports that the limit has left out jobs, and TimedOut that the search has ended before it had read all jobs.
	More, TimedOut bool
}

// Gap says which jobs may be missing, or is empty.
func (f *FoundJobs) Gap() string {
	switch {
	case f.TimedOut:
		return "The search for jobs ran out of time, so some may be missing. Name a tenant or a consumer, or raise the timeout."
	case f.More:
		return "More jobs match than are listed. Use a longer text, or name a tenant or a consumer."
	}
	return ""
}

// jobStates is the order of FoundJobs.Jobs.
var jobStates = []driver.JobState{driver.JobDead, driver.JobParked, driver.JobRunning, driver.JobDue, driver.JobTimer, driver.JobDone}

// longestJobSearch limits FindJobs if its context has a later deadline, or none.
const longestJobSearch = 10 * time.Minute

// FindJobs implements inboxadmin.Admin.FindJobs.
func (a *Admin) FindJobs(ctx context.Context, r JobSearch) (found FoundJobs, err error) {
	if r.Text == "" || !sqlstore.Storable(r.Text) || !sqlstore.Storable(r.Consumer) {
		return found, nil
	}
	limit := pageLimit(r.Limit)
	searching, cancel := withinHalf(ctx, longestJobSearch)
	defer cancel()
	found.Jobs, err = a.readJobs(searching, &sqlstore.JobSearch{Ranges: r.ranges(), Tenant: r.Tenant, Consumer: r.Consumer, Limit: limit + 1})
	found.TimedOut = err != nil && searching.Err() != nil && ctx.Err() == nil
	if err != nil && !found.TimedOut {
		return FoundJobs{}, fmt.Errorf("inboxadmin: search the jobs: %w", err)
	}
	slices.SortStableFunc(found.Jobs, func(a, b driver.JobRecord) int {
		return slices.Index(jobStates, a.State) - slices.Index(jobStates, b.State)
	})
	found.More = len(found.Jobs) > limit
	found.Jobs = found.Jobs[:min(len(found.Jobs), limit)]
	return found, nil
}

// ranges returns the stored texts that r matches.
func (r *JobSearch) ranges() (all []sqlstore.TextRange) {
	match := MatchParts
	if r.Prefix {
		match = MatchPrefix
	}
	for _, form := range column.Forms(r.Text) {
		for _, part := range match.split() {
			from, to := part.keyRange(form)
			all = append(all, sqlstore.TextRange{From: from, To: to})
		}
	}
	return all
}

// readJobs reads the tables in the order in which a job passes them, so that it misses no job that moves meanwhile. Of a
// job that it meets twice, it keeps the later state. With an error it returns the jobs so far.
func (a *Admin) readJobs(ctx context.Context, s *sqlstore.JobSearch) (all []driver.JobRecord, err error) {
	add := func(later []driver.JobRecord, err error) error {
		if err != nil {
			return err
		}
		all = slices.DeleteFunc(all, func(j driver.JobRecord) bool {
			return slices.ContainsFunc(later, func(l driver.JobRecord) bool {
				return l.MessageID == j.MessageID && l.Consumer == j.Consumer && l.Tenant == j.Tenant && j.Parked == nil
			})
		})
		all = append(all, later...)
		return nil
	}
	if err := a.detectCitus(ctx); err != nil {
		return nil, err
	}
	for _, read := range []func(context.Context, sqlstore.Runner) ([]driver.JobRecord, error){s.Timers, s.Due, s.Parked} {
		if err := add(read(ctx, a.read)); err != nil {
			return all, err
		}
	}
	keyed, err := sqlstore.KeyedJobNames(ctx, a.read)
	for i := 0; i < len(keyed) && err == nil; i++ {
		err = add(s.Done(ctx, a.dialect.SQL(), a.read, keyed[i]))
	}
	return all, err
}

// jobNames returns the consumers that have run as a job or a schedule. It lacks a retired job without a key.
func (a *Admin) jobNames(ctx context.Context) ([]string, error) {
	query := statement(`select distinct consumer from @inbox_bindings where kind = $1 or kind = $2 and name like $3 order by consumer`,
		string(driver.BindsJobKey), string(driver.BindsQueue), driver.JobDestination("%"))
	return sqlstore.Query(ctx, a.read, query, func(name *string) []any { return []any{name} })
}
