package sqlstore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/partitions"
)

// This file implements driver.Batch.Reopen, which lets a handled key run again for a repair. An operator starts a
// repair after a handler was wrong. The repair's plan is the table inbox_repair_keys, with a row for each key that has
// yet to run. A take-back is a function of the user's that reverses the wrong writes before the handler runs again.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {replan}, {force-index} and
// {indexed-by} only guide the planner. {filter X} is the condition X, for which PostgreSQL then uses no index.

// NeedsRelease is the value stored in inbox_repair_keys.take_back, to keep release 0.9.0 from running the key. That
// release ignores the limits on what a repair may send. But it leaves a key in the plan if it lacks the take-back that
// this column names, and no take-back can have this name. The take-back's real name is in inbox_repairs.
const NeedsRelease = "of release 0.10.0"

// repairStep names the step of driver.KindRepair. No step of a handler has this name, so release 0.9.0 rejects the run.
const repairStep = "(repair)"

// plannedKey is a row of inbox_repair_keys, without its message.
type plannedKey struct {
	place                            []byte    // its order in the plan
	handledAt                        time.Time // when the key was handled, as of the plan; zero if it had no row
	hasWrite, wasUndone, isRestarted bool      // it has a write to take back; an operator has undone it; its pipeline was restarted
	laneHash                         *int64    // identifies its lane; nil without one
	// scheduled is a TextList of the ids of the key's unsent outbox messages. conflicts is an IDList of the parked rows
	// that a corrected message replaces. Each may be empty.
	scheduled, conflicts string
	correctedAt          time.Time
}

// StoredResend scans the columns resend and sent_nothing of inbox_repairs, which say what the repair's handlers may
// send again.
type StoredResend struct {
	destinations string
	sentNothing  bool
}

// ResendColumns are the columns of a StoredResend, for row r of inbox_repairs.
const ResendColumns = `coalesce(r.resend, ''), r.sent_nothing`

// Dest returns the arguments of Scan: the given ones, followed by those for ResendColumns.
func (s *StoredResend) Dest(before ...any) []any {
	return append(before, &s.destinations, &s.sentNothing)
}

// Value returns the scanned setting, or nil if no operator has said what the repair may send.
func (s *StoredResend) Value() (*driver.Resend, error) {
	if s.destinations == "" {
		return nil, nil
	}
	resend := &driver.Resend{SentNothing: s.sentNothing}
	return resend, json.Unmarshal([]byte(s.destinations), &resend.Destinations)
}

// StoreResend returns the write that sets what the repair of a consumer may send.
func StoreResend(consumer string, r *driver.Resend) Statement {
	return statement(`update @inbox_repairs set resend = $2, sent_nothing = $3 where consumer = $1`, consumer, jsonText(append([]string{}, r.Destinations...)), r.SentNothing)
}

// reopening is one call of Reopen.
type reopening struct {
	sql   *Dialect
	run   Runner
	claim *driver.Claim
	key   Key
	plan  plannedKey
	// takeBack names the repair's take-back, if any. It runs only if plan.hasWrite is set.
	takeBack string
	// fingerprint is the fingerprint that the key's row has after Reopen.
	fingerprint []byte
	result      driver.Reopened
}

// Reopen implements driver.Batch.Reopen. run belongs to the batch's transaction, and entry is the result of c.
//
// It checks that it is the key's turn, and that the plan, the repair and the key's row still agree. Then it resets the
// key's row, and turns entry into a claimed one, so that the handler can run. If a check fails, the error wraps
// driver.ErrLeftInPlan, and nothing has changed.
func (d *Dialect) Reopen(ctx context.Context, run Runner, c *driver.Claim, entry *driver.Entry, o driver.ReopenOptions) (driver.Reopened, error) {
	r := reopening{sql: d, run: run, claim: c, key: ClaimKey(c), fingerprint: c.Fingerprint}
	r.result = driver.Reopened{Repair: c.Repair, Fingerprint: c.Fingerprint, MessageKey: c.MessageKey, Reverted: c.Repair}
	if err := r.checkLane(ctx); err != nil {
		entry.Held = errors.Is(err, driver.ErrRepairHeld)
		return driver.Reopened{}, err
	}
	if err := r.lockPlan(ctx); err != nil {
		return driver.Reopened{}, err
	}
	if err := r.readRepair(ctx, o); err != nil {
		return driver.Reopened{}, err
	}
	if err := r.lockKey(ctx, entry.Claimed()); err != nil {
		return driver.Reopened{}, err
	}
	if err := r.readScheduled(ctx); err != nil {
		return driver.Reopened{}, err
	}
	writes := []Statement{crossOff(r.key, c.Repair)} // The handler runs in this transaction.
	if o.ForPipeline {
		var err error
		if writes, err = r.restart(ctx); err != nil {
			return driver.Reopened{}, err
		}
	}
	if err := run(ctx, append(r.renew(), writes...)...); err != nil {
		return driver.Reopened{}, err
	}
	*entry = driver.Entry{Outcome: driver.FirstAttempt}
	return r.result, nil
}

// leftInPlan returns a driver.ErrLeftInPlan that says why the key cannot run now.
func leftInPlan(format string, args ...any) error {
	return fmt.Errorf("%w: %s", driver.ErrLeftInPlan, fmt.Sprintf(format, args...))
}

// checkLane returns driver.ErrRepairHeld if the message's lane (its ordering group) has an earlier pending row, which
// another process may be running. The claim itself checks that only for a new key.
func (r *reopening) checkLane(ctx context.Context) error {
	c := r.claim
	if c.Lane == "" {
		return nil
	}
	first := c.Parked.ID // A repair's message always comes from a parked row.
	query := statement(`select q.id from @inbox_parked as q {force-index inbox_parked_lanes}
where q.consumer = $1 and q.lane {is-lane {bytes $2}} and {in-lanes q} {replan} order by q.lane, q.id limit 1`, c.Consumer, column.Lane(c.Lane))
	if err := r.run(ctx, query.Scan(&first)); err != nil || first >= c.Parked.ID {
		return err
	}
	return driver.ErrRepairHeld
}

// lockPlan locks and reads the key's row of the plan, and checks that no earlier key of its lane is still in the plan.
func (r *reopening) lockPlan(ctx context.Context) error {
	p := &r.plan
	var isPlanned bool
	query := statement(`select i.place, i.handled_at, i.has_write, i.was_undone, i.is_restarted, i.lane_hash,
  coalesce(i.unsent_ids, ''), coalesce(i.conflict_ids, ''), i.corrected_at
from @inbox_repair_keys as i {force-index primary} where `+IsKey+` and {filter i.repair_id = $4} {replan} {lock i}`, r.key.Args(r.claim.Repair)...)
	err := r.run(ctx, query.ScanIfAny(&isPlanned, &p.place, (*column.Time)(&p.handledAt), &p.hasWrite, &p.wasUndone, &p.isRestarted, &p.laneHash,
		&p.scheduled, &p.conflicts, (*column.Time)(&p.correctedAt)))
	r.result.WasUndone = p.wasUndone
	switch {
	case err != nil:
		return err
	case !isPlanned:
		return leftInPlan("the plan does not have the key that the consumer derives from the message")
	case p.isRestarted:
		return leftInPlan("its pipeline has been restarted already")
	case p.laneHash == nil:
		return nil
	}
	isBehind, err := Exists(ctx, r.run, `from @inbox_repair_keys {indexed-by inbox_repair_keys_lanes} where lane_hash = $1 and place < {bytes $2} {replan}`, *p.laneHash, p.place)
	if isBehind {
		return leftInPlan("it waits for an earlier key of its lane")
	}
	return err
}

// readRepair reads the repair's row of inbox_repairs, and checks that this process can run the repair.
func (r *reopening) readRepair(ctx context.Context, o driver.ReopenOptions) (err error) {
	var resend StoredResend
	query := statement(`select r.take_back, `+ResendColumns+` from @inbox_repairs as r where r.consumer = $1 and r.id = $2`, r.key.Consumer, r.claim.Repair)
	var found bool
	if err := r.run(ctx, query.ScanIfAny(&found, resend.Dest(&r.takeBack)...)); err != nil {
		return err
	}
	if r.plan.hasWrite {
		r.result.TakeBack = r.takeBack
	}
	switch r.result.Resend, err = resend.Value(); {
	case err != nil:
		return err
	case !found:
		return leftInPlan("the repair was canceled")
	case r.takeBack != "" && !slices.Contains(o.TakeBacks, r.takeBack):
		return leftInPlan("the process %s lacks the take-back %q", column.WorkerName(r.claim.Worker), r.takeBack)
	case o.ForPipeline && r.result.Resend == nil:
		return leftInPlan("a pipeline needs --resend before its first key")
	}
	return nil
}

// lockKey locks the key's row, and checks that it has not changed since the plan was made. isNew means that this
// transaction has inserted its row.
//
// The row keeps its fingerprint unless the sender has corrected the message, because a message from an archive may
// differ in its bytes from the duplicates that the sender may still send.
func (r *reopening) lockKey(ctx context.Context, isNew bool) error {
	var handledAt time.Time
	if !isNew {
		var stored []byte
		query := statement(`select i.processed_at, i.fingerprint, coalesce(i.first_fingerprint, i.fingerprint), `+SkipReason+` is not null
from @inbox as i where `+IsKey+` {lock i}`, r.key.Args()...)
		if err := r.run(ctx, query.Scan((*column.Time)(&handledAt), &stored, &r.result.Fingerprint, &r.result.WasSkipped)); err != nil {
			return err
		}
		// Without conflicts to replace, the sender has not corrected the message.
		if r.plan.conflicts == "" {
			r.fingerprint = stored
		}
		// The time at which the key was handled identifies the run that the take-back reverts.
		r.result.Reverted = strconv.FormatInt(handledAt.UnixMicro(), 10)
	}
	if isNew != r.plan.handledAt.IsZero() || !handledAt.Equal(r.plan.handledAt) {
		return leftInPlan("the key was deleted, parked or handled again after the plan")
	}
	return nil
}

// renew returns the writes that reset the key's row for the new run. If the sender has corrected the message, they also
// store its fingerprint, and delete the dead letters that were parked as conflicts with the old one.
func (r *reopening) renew() []Statement {
	c := r.claim
	writes := []Statement{statement(`update @inbox as i set worker = $4, attempts = $5, result = null, result_meta = null, handled_with = null, repaired_with = $6,
  processed_at = {now}, expires_at = {utc {utc {now}} + {interval $7}} where `+IsKey,
		r.key.Args(Text(c.Worker), int64(Int32(max(c.Attempt, 1))), r.takeBack, Retention(partitions.Retention(c)))...)}
	if r.plan.conflicts != "" {
		writes = append(writes, statement(`update @inbox as i set fingerprint = $4, first_fingerprint = $5, corrected_at = {time $6} where `+IsKey,
			r.key.Args(BytesOrNull(r.fingerprint), BytesOrNull(r.result.Fingerprint), Micros(r.plan.correctedAt))...),
			ChangeParked(`p.state = 'dead'`, "").With(r.plan.conflicts))
	}
	if r.sql.IsCitus() { // The key is on a worker and the plan on the coordinator, so commit in two phases.
		writes = append(writes, statement(useTwoPhase))
	}
	return writes
}

// crossOff returns the write that removes a key from a repair's plan.
func crossOff(k Key, repair string) Statement {
	return statement(`delete from @inbox_repair_keys as i where `+IsKey+` and {filter i.repair_id = $4}`, k.Args(repair)...)
}

// readScheduled reads the key's scheduled messages into the result. It skips that query if the plan lists none, so a service
// without an outbox needs no privilege on inbox_scheduled.
func (r *reopening) readScheduled(ctx context.Context) error {
	if r.plan.scheduled == "" {
		return nil
	}
	r.result.Scheduled = map[string]string{}
	query := statement(`select message_id, destination from @inbox_scheduled as o {indexed-by inbox_scheduled_message}
where message_id {in-texts $1} and {filter `+HasCauseTenant("$4")+` and consumer = $2 and message_key = $3} {replan}`, r.plan.scheduled, r.key.Consumer, r.key.MessageKey, r.key.Tenant)
	return r.run(ctx, query.Each(func(rows Rows) error {
		var id, destination string
		err := rows.Scan(&id, &destination)
		r.result.Scheduled[id] = destination
		return err
	}))
}

// restart returns the writes for a pipeline, whose run takes several transactions. They make the key unfinished and
// replace its steps; see driver.ReopenOptions.ForPipeline. They also store a notice for each external call whose
// outcome is unknown (see notices.go), and put the key into the message's parked row, from which the pipeline will run.
func (r *reopening) restart(ctx context.Context) ([]Statement, error) {
	c := r.claim
	args := r.key.Args()
	notices, err := r.sql.NoticesOf(ctx, r.run, statement(`from @inbox_steps as s where s.tenant = $1 and s.consumer = $2 and s.message_key = $3 and `+IsOpenCall, args...))
	return append(notices,
		deleteSteps(r.key),
		storeRerun(r.key, &r.result.Rerun),
		statement(`update @inbox as i set status = 'processing', lease_until = null, token = null where `+IsKey, args...),
		statement(`update @inbox_repair_keys as i set is_restarted = true, error = null where `+IsKey, args...),
		statement(`update @inbox_parked set tenant = $2, message_key = $3, fingerprint = $4, event_time = {time $5} where id = $1 {replan}`,
			c.Parked.ID, r.key.Tenant, r.key.MessageKey, NotNull(r.fingerprint), Micros(PortableTime(c.EventTime))),
	), err
}

// storeRerun returns the write of the step that marks a pipeline's run as that of a repair.
func storeRerun(k Key, rerun *driver.Rerun) Statement {
	return storeStep(k, &driver.Step{Name: repairStep, Kind: driver.KindRepair, Status: driver.StepDone, Attempts: 1, Request: []byte(jsonText(rerun))}, nil)
}
