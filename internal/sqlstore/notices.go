package sqlstore

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// A notice is a row of inbox_notices that tells an operator about an external call of an abandoned pipeline run. The
// steps of an unfinished run are the only record of its calls, and they are deleted with its key. So the transaction
// that deletes the steps stores a notice for each call that may have had an effect. These transactions do that:
//
//   - the purge;
//   - a claim of any kind that replaces the key's expired row;
//   - an erasure of keys, because erasing personal data does not settle the call;
//   - a merge of two consumers, if the other consumer has finished the key.
//
// An operator's undo of a key leaves notices only for calls whose outcome is unknown, because the operator has chosen
// to run the key again, with the same correlation ids.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {replan} only guides the planner.

// IsUnsettled is true if step s of an unfinished run is an external call that may have had an effect. A pipeline
// records its failure as a step named '(failed)', which is done once the run has compensated all its steps. Then only
// the calls with an unknown outcome count, because they have no compensation. The condition avoids NOT EXISTS, for
// which PostgreSQL might read all steps into a hash table.
const IsUnsettled = `s.kind in ('call', 'once') and s.status <> 'failed'
  and (s.kind = 'call' and s.status = 'started' or 'done' <> coalesce((select u.status from @inbox_steps as u
    where u.tenant = s.tenant and u.consumer = s.consumer and u.message_key = s.message_key and u.step = '(failed)'), ''))`

// notice is a row of inbox_notices, without its id.
type notice struct {
	consumer, step, correlationID string
	startedAt                     time.Time
}

// NoticesOf returns the writes, if any, that store notices for the unsettled calls among some steps. steps holds the
// FROM and WHERE clauses that select steps s of unfinished runs. run must use the transaction that deletes those steps.
func (d *Dialect) NoticesOf(ctx context.Context, run Runner, steps Statement) ([]Statement, error) {
	steps.SQL = `select s.consumer, s.step, s.correlation_id, s.started_at ` + steps.SQL + ` and ` + IsUnsettled
	notices, err := Query(ctx, run, steps, func(n *notice) []any {
		return []any{&n.consumer, &n.step, &n.correlationID, (*column.Time)(&n.startedAt)}
	})
	if err != nil || len(notices) == 0 {
		return nil, err
	}
	var writes []Statement
	for chunk := range slices.Chunk(notices, rowsPerInsert) {
		writes = append(writes, statement(insertNotices, List(chunk, func(n notice) []any {
			return []any{newNoticeID(), n.consumer, n.step, n.correlationID, n.startedAt.UnixMicro()}
		})))
	}
	if d.IsCitus() { // The steps are on a worker and the notices on the coordinator, so commit in two phases.
		writes = append(writes, statement(useTwoPhase))
	}
	return writes, nil
}

// rowsPerInsert keeps a statement far below MySQL's max_allowed_packet.
const rowsPerInsert = 1000

const insertNotices = `insert into @inbox_notices (id, consumer, step, correlation_id, started_at)
select t.id, t.consumer, t.step, t.correlation_id, {time t.started}
from {list $1 id text, consumer text, step text, correlation_id text, started bigint} as t`

// newNoticeID returns a random id. The call's correlation id would not do, because it repeats when a client reuses its
// key, and a sequence would have to be advanced after a move of the database.
func newNoticeID() string {
	var id [8]byte
	_, _ = rand.Read(id[:]) // It never fails.
	return hex.EncodeToString(id[:])
}

// ReplaceRun returns the writes for a claim that has replaced the expired row of an unfinished run, and is about to
// commit. They store the run's notices, remember that the key has made calls (see calledkeys.go), and delete the run's
// steps. run must use the claim's transaction.
func (d *Dialect) ReplaceRun(ctx context.Context, run Runner, k Key, replaced *driver.Record) ([]Statement, error) {
	const ofRun = `from @inbox_steps as s where s.tenant = $1 and s.consumer = $2 and s.message_key = $3 {replan}`
	writes, err := d.NoticesOf(ctx, run, statement(ofRun, k.Args()...))
	if err != nil {
		return nil, err
	}
	called, err := Exists(ctx, run, ofRun+` and `+HasCalled, k.Args()...)
	if called || unfinishedRequest(replaced.Status, replaced.Source) {
		writes = append(writes, d.rememberCalls([]expiring{{k, replaced.ExpiresAt}})...)
	}
	return append(writes, deleteSteps(k)), err
}

// EndReplaced runs the writes of ReplaceRun, if the replaced row of k is that of an unfinished run. replaced may be nil.
func (d *Dialect) EndReplaced(ctx context.Context, run Runner, k Key, replaced *driver.Record) error {
	if replaced == nil || replaced.Status == driver.StatusDone {
		return nil
	}
	writes, err := d.ReplaceRun(ctx, run, k, replaced)
	if err != nil {
		return err
	}
	return run(ctx, writes...)
}

func deleteSteps(k Key) Statement {
	return statement(`delete from @inbox_steps as i where `+IsKey, k.Args()...)
}
