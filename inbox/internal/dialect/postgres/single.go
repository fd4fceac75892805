package postgres

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/dialect"
	"github.com/ackafter/ackafter/inbox/internal/pgsql"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

var _ dialect.SingleTx = (*tx)(nil)

// takeSingle is Take for one claim.
func (t *tx) takeSingle(ctx context.Context, c *dialect.Claim) ([]bool, error) {
	t.row = rowArgs(c)
	n, err := dialect.Affected(t.Own.ExecContext(ctx, t.single.Claim, t.row...))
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
	query, args := t.single.Check(&c.Claim, t.row, o.Order)
	var checked *pgsql.Checked
	err = dialect.ReadRows(ctx, t.Own, query, args, func(rows sqlstore.Rows) (err error) {
		checked, err = pgsql.ScanChecked(rows)
		return err
	})
	if err != nil {
		return nil, false, err
	}
	behind, ok = checked.Behind(&c.Claim, o.IgnoreHorizon)
	return behind, ok, nil
}

func (*tx) NeedsSavepoint(query string) bool { return pgsql.NeedsSavepoint(query) }

// CommitAndClaim sends COMMIT, the next BEGIN and the next claim as one text.
//
// An error does not say which statement of the text has failed. So the old transaction writes a random token
// into a setting of the session. The token survives a rollback only if that transaction has committed.
func (t *tx) CommitAndClaim(ctx context.Context, c *dialect.Claim, o driver.BeginOptions) (claimed bool, err error) {
	token := strconv.FormatUint(rand.Uint64(), 10) //nolint:gosec // It only has to differ from earlier tokens.
	text := append(t.text[:0], t.beforeCommit(", set_config('ackafter.committed', '"+token+"', false)")...)
	text = append(append(text, "commit and chain;"...), t.limitClaim(o)...)
	text = append(text, script(t.FirstStatements(false))...)
	t.row = rowArgs(c)
	if t.text, err = t.single.AppendClaim(text, t.row); err != nil {
		return false, fmt.Errorf("%w: %w", driver.ErrNotCommitted, err)
	}
	inserted, err := dialect.Affected(t.Send(ctx, string(t.text)))
	if err == nil {
		t.settings = untouched
		t.limited = false
		return inserted == 1, nil
	}
	if sqlstate.Of(err) != "" {
		n, checkErr := dialect.Affected(t.Send(ctx, "rollback; select where current_setting('ackafter.committed', true) = '"+token+"'"))
		t.Open = checkErr != nil
		if n == 1 {
			return false, nil
		} else if checkErr == nil {
			return false, t.commitError(err)
		}
	}
	return false, fmt.Errorf("%w: %w", driver.ErrCommitUnknown, err)
}
