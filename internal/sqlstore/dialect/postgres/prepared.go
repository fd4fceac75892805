package postgres

import (
	"context"
	"fmt"
	"reflect"
	"slices"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/primitives"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// The fast path sends BEGIN, the claim and its check as one text of pgsql.Prepared statements. A transaction pooler
// loses or rejects those, and a handler can deallocate them. So only the claim uses them, which can be repeated with
// parameters. Nothing between the handler and COMMIT does.

// preparedOn has the names of each connection's statements. It is global, because stores can share a pool.
var preparedOn primitives.WeakMap[map[string]bool]

// preparedNames returns the set for a connection, which only the connection's holder may use. It returns nil
// for a connection that cannot be recognized again.
func preparedNames(conn reflect.Value) map[string]bool {
	if conn.Kind() != reflect.Pointer || conn.IsNil() {
		return nil
	}
	names := primitives.WeakValue(&preparedOn, (*byte)(conn.UnsafePointer()))
	if *names == nil {
		*names = map[string]bool{}
	}
	return *names
}

// fastCalls returns the fast path's statements for c, or nil if that path is off.
func (t *tx) fastCalls(c *dialect.Claim, o driver.BeginOptions, chained bool) []pgsql.Call {
	mayPrepare := t.prepared != nil && !t.IsCitus() && !t.noChaining
	if !mayPrepare || !t.fast.IsOn() {
		return nil
	}
	return t.single.Calls(&c.Claim, rowArgs(c), o, chained)
}

func (t *tx) arePrepared(calls []pgsql.Call) bool {
	isMissing := func(call pgsql.Call) bool { return !t.prepared[call.Name] }
	return calls != nil && !slices.ContainsFunc(calls, isMissing)
}

// beginFast sends the text begin and the calls. If it returns nil and has set no verdict, the caller begins with parameters.
func (t *tx) beginFast(ctx context.Context, begin string, calls []pgsql.Call, o driver.BeginOptions) error {
	text, err := pgsql.AppendCalls(append(t.buffer(), begin...), calls)
	if err == nil {
		err = t.prepare(ctx, calls, o)
	}
	if err == nil {
		t.Open = true
		err = t.readVerdict(dialect.Affected(t.Send(ctx, string(text))))
	}
	if err == nil || !t.leavesFastPath(ctx, err) {
		return err
	}
	t.Open = true
	if t.Exec(ctx, "rollback") != nil {
		return fmt.Errorf("%w: %w", dialect.ErrBeginAgain, err)
	}
	return nil
}

// prepare sends one statement at a time, because a failed text would leave an unknown part of them prepared.
// PREPARE waits behind DDL, so it needs the claim's limits.
func (t *tx) prepare(ctx context.Context, calls []pgsql.Call, o driver.BeginOptions) error {
	for _, call := range calls {
		if t.prepared[call.Name] {
			continue
		}
		if err := t.Exec(ctx, pgsql.LimitPrepare(o.LockTimeout)+call.Prepare()); err != nil {
			return err
		}
		t.prepared[call.Name] = true
	}
	return nil
}

func (t *tx) readVerdict(rows int64, err error) error {
	verdict := pgsql.Verdict(rows)
	switch {
	case err != nil:
		return err
	case verdict < pgsql.MayRun || verdict > pgsql.MaybeBehind:
		return fmt.Errorf("the driver reports %d rows for the claim", rows)
	}
	t.verdict = verdict
	t.fast.Worked()
	return nil
}

// leavesFastPath turns the fast path off if parameters might avoid its error, and reports whether it did.
func (t *tx) leavesFastPath(ctx context.Context, err error) bool {
	switch {
	case ctx.Err() != nil, sqlstore.IsLockTimeout(err), sqlstate.IsLostRace(err):
		return false
	case sqlstate.Is(err, sqlstate.UndefinedStatement, sqlstate.DuplicateStatement):
		t.fast.Disable()
	default:
		t.fast.Suspend()
	}
	return true
}
