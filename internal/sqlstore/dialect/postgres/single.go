package postgres

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

var _ dialect.SingleTx = (*tx)(nil)

// takeSingle is Take for one claim.
func (t *tx) takeSingle(ctx context.Context, c *dialect.Claim) ([]bool, error) {
	if t.verdict == pgsql.KeyExists {
		t.verdict = pgsql.NoVerdict // A further round has to try again.
		return []bool{false}, nil
	}
	if t.verdict != pgsql.NoVerdict {
		return []bool{true}, nil
	}
	n, err := dialect.Affected(t.Own.ExecContext(ctx, t.single.Claim, rowArgs(c)...))
	return []bool{n == 1}, sqlstore.WrapNoSchema(err)
}

// rowArgs returns the parameters of pgsql.Single.Claim.
func rowArgs(c *dialect.Claim) []any {
	const eventTime = 7
	args := sqlstore.ClaimArgs(&c.Claim, c.Retention)
	if micros, _ := args[eventTime].(*int64); micros != nil {
		args[eventTime] = time.UnixMicro(*micros).UTC()
	}
	return args
}

func (t *tx) CheckSingle(ctx context.Context, c *dialect.Claim, o driver.BeginOptions) (behind *driver.Horizon, ok bool, err error) {
	if t.verdict == pgsql.MayRun || t.verdict == pgsql.MaybeParked {
		t.noParkedRow = t.verdict == pgsql.MayRun
		return nil, t.noParkedRow, nil
	}
	query, args := t.single.Check(&c.Claim, rowArgs(c), o.Order)
	var checked *pgsql.Checked
	err = dialect.ReadRows(ctx, t.Own, query, args, func(rows sqlstore.Rows) (err error) {
		checked, err = pgsql.ScanChecked(rows)
		return err
	})
	if err != nil {
		return nil, false, err
	}
	behind, ok = checked.Behind(&c.Claim, o.IgnoreHorizon)
	t.noParkedRow = ok
	return behind, ok, nil
}

func (*tx) NeedsSavepoint(query string) bool { return pgsql.NeedsSavepoint(query) }

// CommitAndClaim sends COMMIT, the next BEGIN and the next claim as one text.
//
// An error does not say which statement of the text has failed. So the old transaction writes a random token
// into a setting of the session. The token survives a rollback only if that transaction has committed.
func (t *tx) CommitAndClaim(ctx context.Context, c *dialect.Claim, o driver.BeginOptions) (claimed bool, err error) {
	token := strconv.FormatUint(rand.Uint64(), 10) //nolint:gosec // It only has to differ from earlier tokens.
	text := append(t.buffer(), t.beforeCommit(", set_config('ackafter.committed', '"+token+"', false)")...)
	text = append(text, "commit and chain;"...)
	calls := t.fastCalls(c, o, true)
	isFast := t.arePrepared(calls)
	if isFast {
		text, err = pgsql.AppendCalls(text, calls)
	} else {
		text = append(text, t.limitClaim(o)+script(t.FirstStatements(false))...)
		text, err = t.single.AppendClaim(text, rowArgs(c))
	}
	if err != nil {
		return false, fmt.Errorf("%w: %w", driver.ErrNotCommitted, err)
	}
	rows, err := dialect.Affected(t.Send(ctx, string(text)))
	if err == nil {
		t.txState = txState{}
		if isFast {
			return t.readVerdict(rows, nil) == nil && t.verdict != pgsql.KeyExists, nil
		}
		return rows == 1, nil
	}
	if sqlstate.Of(err) != "" {
		n, checkErr := dialect.Affected(t.Send(ctx, "rollback; select where current_setting('ackafter.committed', true) = '"+token+"'"))
		t.Open = checkErr != nil
		if n == 1 {
			if isFast {
				t.leavesFastPath(ctx, err)
			}
			return false, nil
		} else if checkErr == nil {
			return false, t.commitError(err)
		}
	}
	return false, fmt.Errorf("%w: %w", driver.ErrCommitUnknown, err)
}
