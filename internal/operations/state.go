package operations

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/health/workstate"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// ConsumerState says whether a consumer keeps up, from the heartbeats of its instances and its pauses. It can be 10 s
// old, and a crash shows after driver.InstanceTimeout.
type ConsumerState struct {
	// State is the worst that a live instance reports, and has lasted from Since. An operator's pause counts only once
	// all of them obey it. Without a live instance it is Stopped, Down or Retired. It is empty if no instance reports,
	// as for the Idempotency-Key middleware. It is at least Lagging while a Kafka
	// partition has no live instance that reports it.
	State driver.WorkState
	Since time.Time
	// Reason and Error are those of driver.WorkStatus.
	Reason, Error string
	// ParkedDue means that the consumer is Stopped while parked messages are due.
	ParkedDue bool
	// NotPaused names the live processes that have not confirmed an operator's pause.
	NotPaused []string
	// Lag counts the messages that wait at the brokers or in the instances. It is valid if LagKnown, which needs a
	// figure for each queue and for each partition.
	Lag      int64
	LagKnown bool
	// Running lists the oldest keys of the live instances, oldest first.
	Running []RunningKey
	// Reports has the last report of each instance, including lost and stopped instances.
	Reports []driver.Instance
}

// Status returns the first four fields.
func (c ConsumerState) Status() driver.WorkStatus {
	return driver.WorkStatus{State: c.State, Since: c.Since, Reason: c.Reason, Error: c.Error}
}

// RunningKey is a key whose handler was running at the last heartbeat of a live process.
type RunningKey struct {
	// Key has a long message key in its stored form.
	inbox.Key
	Worker string
	Since  time.Time
}

// runningKeys returns those of the live instances, oldest first.
func runningKeys(instances []driver.Instance) (all []RunningKey) {
	for n := range instances {
		i := &instances[n]
		for _, r := range i.Running {
			k := RunningKey{inbox.Key{Tenant: r.Tenant, Consumer: i.Consumer, MessageKey: r.MessageKey}, i.Worker, r.Since}
			// The Runs of one process report the same handlers.
			if i.Live && !slices.ContainsFunc(all, func(other RunningKey) bool { return other.Key == k.Key }) {
				all = append(all, k)
			}
		}
	}
	slices.SortFunc(all, func(a, b RunningKey) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.MessageKey, b.MessageKey))
	})
	return all
}

// Instances returns the last reports of a consumer's instances, or with an empty name those of all consumers and
// relays.
func (a *Admin) Instances(ctx context.Context, consumer string) ([]driver.Instance, error) {
	return a.store.Instances(ctx, consumer)
}

// States returns Stats.States for all consumers. It reads only small tables.
func (a *Admin) States(ctx context.Context) (map[string]ConsumerState, error) {
	stats, err := a.readStates(ctx, "")
	return stats.States, err
}

// readStates returns the part of Stats that comes from pauses and heartbeats.
func (a *Admin) readStates(ctx context.Context, consumer string) (Stats, error) {
	r := &statsReader{admin: a, only: consumer}
	return r.read(ctx, []statsPart{{"pauses", r.readPauses}, {"running instances", r.readInstances}})
}

// readInstances must run after readPauses. It also reads the heartbeats of crash detection.
func (r *statsReader) readInstances(ctx context.Context) error {
	lastBeats := map[string]time.Time{}
	err := r.admin.query(ctx, `select consumer, count(*) filter (where beat_at > $2), max(beat_at) from @inbox_runs
		where `+selectedConsumer+` group by consumer`, func(rows sqlstore.Rows) error {
		var name string
		var n int64
		var last time.Time
		err := rows.Scan(&name, &n, (*column.Time)(&last))
		r.consumer(name).Instances = n
		lastBeats[name] = last
		return err
	}, r.only, r.now.Add(-driver.InstanceTimeout))
	if err != nil {
		return err
	}
	reports, err := r.admin.Instances(ctx, r.only)
	if err != nil {
		return err
	}
	byName := map[string][]driver.Instance{}
	for _, report := range reports {
		byName[report.Consumer] = append(byName[report.Consumer], report)
	}
	r.stats.Relays = byName[""]
	for name, c := range r.consumers {
		state := ConsumerState{Reports: byName[name]}
		state.derive(c, lastBeats[name], r.stats.Pauses)
		if state.State == "" && state.Reports == nil {
			continue
		}
		if err := r.addParked(ctx, name, &state); err != nil {
			return err
		}
		if r.stats.States == nil {
			r.stats.States = map[string]ConsumerState{}
		}
		r.stats.States[name] = state
	}
	return nil
}

// addParked looks for due messages of a consumer that does not run. They also bring back a retired name.
func (r *statsReader) addParked(ctx context.Context, name string, c *ConsumerState) error {
	if c.State != driver.Stopped && c.State != driver.Retired {
		return nil
	}
	err := r.admin.run(ctx, statement(`select exists (select 1 from @inbox_parked as p where p.consumer = $1 and `+sqlstore.IsPending+`
  and p.state = 'retry' and coalesce(p.next_attempt_at, p.parked_at) <= $2)`, name, r.now).Scan(&c.ParkedDue))
	if c.ParkedDue {
		c.State = driver.Stopped
		c.Reason = "parked messages are due, and no instance runs them"
	}
	return err
}

// derive sets the state from the reports, and adds them to the counts of stats. lastBeat is the consumer's last heartbeat for crash detection, or zero.
func (c *ConsumerState) derive(stats *ConsumerStats, lastBeat time.Time, pauses []driver.Pause) {
	var live []*driver.Instance
	if slices.ContainsFunc(c.Reports, func(i driver.Instance) bool {
		return !i.Live && !i.Stopped && lastBeat.Sub(i.Beat) < driver.InstanceTimeout/2
	}) {
		stats.Instances = 0 // The two heartbeats of a lost instance expire at different times.
	}
	for n := range c.Reports {
		i := &c.Reports[n]
		lastBeat = timestamp.Latest(lastBeat, i.Beat)
		if i.Live {
			live = append(live, i)
		}
	}
	stats.Instances = max(stats.Instances, int64(len(live)))
	stats.LastSeen = timestamp.Latest(stats.LastSeen, lastBeat)
	c.Running = runningKeys(c.Reports)
	c.Lag, c.LagKnown = totalLag(live)

	var status driver.WorkStatus
	switch {
	case len(live) > 0:
		status, c.NotPaused = workstate.OfLive(c.Reports, workstate.OperatorPause(pauses, stats.Name, ""))
	case stats.Instances > 0: // They run, but do not report.
	case !lastBeat.IsZero():
		status = workstate.OfEnded(c.Reports, lastBeat)
	case stats.Retired:
		status.State = driver.Retired
	}
	if gaps := unreportedPartitions(live); gaps != "" {
		c.Lag = 0
		c.LagKnown = false
		status = withUnreported(status, gaps, c.Reports)
	}
	for _, p := range pauses { // Callers of Process report their own pauses only there.
		reported := p.Consumer == stats.Name && p.Worker != ""
		if reported && status.State != driver.Paused && status.State != driver.Stopped {
			status = workstate.Worse(status, driver.WorkStatus{State: driver.Paused, Since: p.Since})
		}
	}
	c.State = status.State
	c.Since = status.Since
	c.Reason = status.Reason
	c.Error = status.Error
}

// totalLag adds up the members of groups, and counts each queue once.
func totalLag(live []*driver.Instance) (total int64, known bool) {
	queues := map[string]int64{}
	for _, i := range live {
		switch queue := strings.Join(i.Endpoints, ","); {
		case i.Lag < 0 && queue == "" && i.Group == "": // RunParked has no source.
			continue
		case i.Group == "":
			if most, seen := queues[queue]; !seen || i.Lag > most {
				queues[queue] = i.Lag
			}
		case i.Lag < 0:
			return 0, false
		default:
			total += i.Lag
		}
		known = true
	}
	for _, lag := range queues {
		if lag < 0 {
			return 0, false
		}
		total += lag
	}
	return total, known
}
