package sqlstore

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// This file stores the heartbeats of instances. An instance is one running consumer or outbox relay, and it reports its
// state in one row of inbox_instances.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md.

const (
	// The row of an instance is deleted lostRetention after its last heartbeat if another instance serves the same
	// consumer or destination, and otherwise after instanceRetention.
	lostRetention     = time.Hour
	instanceRetention = 30 * 24 * time.Hour
)

// storedReport and storedRunning are the JSON in inbox_instances. Times are stored as milliseconds before the
// heartbeat, because the clocks of the process and the database may differ.
type (
	storedReport struct {
		Endpoints   []string         `json:"endpoints,omitempty"`
		Group       string           `json:"group,omitempty"`
		State       driver.WorkState `json:"state,omitempty"`
		StateAge    int64            `json:"state_ms,omitempty"`
		Lag         int64            `json:"lag"`
		InFlight    int              `json:"in_flight,omitempty"`
		Settings    []string         `json:"settings,omitempty"`
		CaughtUpAge *int64           `json:"caught_up_ms,omitempty"`
		ReadingAge  *int64           `json:"reading_ms,omitempty"`
		Module      string           `json:"module,omitempty"`
		// NewState is read but never written. Releases up to 0.8.0 wrote it, and in their rows it takes precedence over
		// State. That is a stored format.
		NewState driver.WorkState   `json:"new_state,omitempty"`
		Reason   string             `json:"reason,omitempty"`
		Pause    driver.PauseReport `json:"pause,omitempty"`
		Intake   string             `json:"intake,omitempty"`
	}
	storedRunning struct {
		Tenant string `json:"tenant,omitempty"`
		Key    string `json:"key"`
		Age    int64  `json:"ms"`
		// Error is set in an extra entry that holds Instance.Error, and does not describe a running handler. The error
		// may contain personal data, so it is stored in the column running, which every release clears in an erasure.
		// That is a stored format.
		Error string `json:"error,omitempty"`
	}
)

// ageOf returns the milliseconds since t, or 0 for the zero time.
func ageOf(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return time.Since(t).Milliseconds()
}

func jsonText[T any](v T) string {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err) // Strings and integers always marshal.
	}
	return string(text)
}

// instanceValues returns the values that saveHeartbeats stores for i.
func instanceValues(i *driver.Instance) []any {
	running := []storedRunning{}
	stopped := 0
	for _, r := range i.Running {
		running = append(running, storedRunning{Tenant: r.Tenant, Key: r.MessageKey, Age: ageOf(r.Since)})
	}
	if i.Error != "" {
		running = append(running, storedRunning{Key: "(" + string(i.State) + ")", Age: ageOf(i.Since), Error: i.Error})
	}
	if i.Stopped {
		stopped = 1
	}
	report := storedReport{
		Endpoints: i.Endpoints, Group: i.Group, State: i.State, StateAge: ageOf(i.Since), Lag: i.Lag, InFlight: i.InFlight,
		Settings: i.Settings, Reason: i.Reason, Pause: i.Pause, Intake: i.Intake, Module: i.Module,
	}
	if !i.CaughtUp.IsZero() {
		report.CaughtUpAge = new(ageOf(i.CaughtUp))
	}
	if !i.ReadingSince.IsZero() {
		report.ReadingAge = new(ageOf(i.ReadingSince))
	}
	return []any{i.Consumer, i.Destination, i.ID, Text(i.Worker), jsonText(report), jsonText(running), stopped}
}

// heartbeat holds the arguments of SaveInstances.
type heartbeat struct {
	instances []driver.Instance
	sweep     bool
}

// SaveInstances implements [driver.InstanceRecorder]. It stores a heartbeat of each instance. If sweep is true, it also
// deletes the rows of stopped and lost instances, and the expired rows of the audit log.
func (s *Store) SaveInstances(ctx context.Context, instances []driver.Instance, sweep bool) error {
	_, err := s.shared.saveInstances.Do(ctx, heartbeat{instances, sweep}, func(ctx context.Context, all []heartbeat) (struct{}, error) {
		return struct{}{}, s.db.Call(ctx, "save a heartbeat", func(ctx context.Context) error { return s.saveHeartbeats(ctx, all) })
	})
	return err
}

func (s *Store) saveHeartbeats(ctx context.Context, all []heartbeat) error {
	var rows [][]any
	var consumers, destinations []string // of the instances to sweep
	for _, h := range all {
		for n := range h.instances {
			i := &h.instances[n]
			rows = append(rows, instanceValues(i))
			if h.sweep {
				consumers = append(consumers, i.Consumer)
				destinations = append(destinations, i.Destination)
			}
		}
	}
	writes := upsertRows(`insert into @inbox_instances (consumer, destination, id, worker, report, running, stopped, started_at, beat_at)`, rows,
		`on conflict (consumer, destination, id) do update
set report = excluded.report, running = excluded.running, stopped = excluded.stopped, beat_at = excluded.beat_at`)
	if len(consumers) == 0 {
		return s.write(ctx, writes...)
	}
	// Each row has either a consumer or a destination, so the two lists match no other pairs.
	sweep := statement(`delete from @inbox_instances where beat_at < {now} - {interval $3}
  or consumer {in-texts $1} and destination {in-texts $2} and (stopped = 1 or beat_at < {now} - {interval $4})`,
		TextList(consumers), TextList(destinations), instanceRetention.Microseconds(), lostRetention.Microseconds())
	if err := s.write(ctx, append([]Statement{sweep}, writes...)...); err != nil {
		return err
	}
	return s.write(ctx, PurgeActions)
}

// PurgeActions deletes the expired rows of inbox_actions, the operators' audit log.
var PurgeActions = Change{Table: "inbox_actions", As: "a", Where: `a.expires_at <= {start}`, Lock: "try-lock"}.With()

// Instances implements [driver.InstanceRecorder]. It returns the instances of a consumer, or all instances if the name
// is empty. An instance is live if it has not stopped, and its last heartbeat is more recent than
// driver.InstanceTimeout.
func (s *Store) Instances(ctx context.Context, consumer string) (all []driver.Instance, err error) {
	rows, err := s.shared.instances.Do(ctx, consumer, s.readInstances)
	for _, r := range rows {
		if consumer != "" && r.Consumer != consumer {
			continue
		}
		if err := decodeInstance(&r.Instance, r.report, r.running); err != nil {
			return nil, fmt.Errorf("read the instances: decode the report of %s: %w", r.Worker, err)
		}
		all = append(all, r.Instance)
	}
	slices.SortFunc(all, func(a, b driver.Instance) int {
		return cmp.Or(cmp.Compare(a.Consumer, b.Consumer), cmp.Compare(a.Destination, b.Destination), a.Started.Compare(b.Started), cmp.Compare(a.ID, b.ID))
	})
	return all, err
}

// instanceRow is a row of inbox_instances whose JSON is not decoded yet.
type instanceRow struct {
	driver.Instance
	report, running string
}

// readInstances reads the rows of these consumers, or all rows if a name is empty.
func (s *Store) readInstances(ctx context.Context, consumers []string) ([]instanceRow, error) {
	query := statement(`select consumer, destination, id, worker, report, running, stopped = 1,
  stopped = 0 and beat_at > {now} - {interval $1}, started_at, beat_at from @inbox_instances`, driver.InstanceTimeout.Microseconds())
	if !slices.Contains(consumers, "") {
		query.SQL += ` where consumer {in-texts $2}`
		query.Args = append(query.Args, TextList(consumers))
	}
	return call(ctx, s, "read the instances", func(ctx context.Context) ([]instanceRow, error) {
		return Query(ctx, s.db.Read, query, func(r *instanceRow) []any {
			return []any{
				&r.Consumer, &r.Destination, &r.ID, &r.Worker, &r.report, &r.running, &r.Stopped, &r.Live, (*column.Time)(&r.Started), (*column.Time)(&r.Beat),
			}
		})
	})
}

// decodeInstance fills in i from the JSON in the columns report and running. i.Beat must be set, because the stored
// times are relative to it.
func decodeInstance(i *driver.Instance, reportText, runningText string) error {
	var report storedReport
	var running []storedRunning
	if err := cmp.Or(json.Unmarshal([]byte(reportText), &report), json.Unmarshal([]byte(runningText), &running)); err != nil {
		return err
	}
	before := func(ms int64) time.Time { return i.Beat.Add(-time.Duration(ms) * time.Millisecond) }
	i.Endpoints = report.Endpoints
	i.Group = report.Group
	i.State = cmp.Or(report.NewState, report.State)
	i.Since = before(report.StateAge)
	i.Lag = report.Lag
	i.InFlight = report.InFlight
	i.Settings = report.Settings
	i.Reason = report.Reason
	i.Pause = report.Pause
	i.Intake = report.Intake
	i.Module = report.Module
	if report.CaughtUpAge != nil {
		i.CaughtUp = before(*report.CaughtUpAge)
	}
	if report.ReadingAge != nil {
		i.ReadingSince = before(*report.ReadingAge)
	}
	for _, r := range running {
		if r.Error != "" {
			i.Error = r.Error
			continue
		}
		i.Running = append(i.Running, driver.RunningKey{Tenant: r.Tenant, MessageKey: r.Key, Since: before(r.Age)})
	}
	return nil
}
