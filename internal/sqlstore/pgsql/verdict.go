package pgsql

import (
	"fmt"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/partitions"
)

// Verdict is the result of Single.Calls. Drivers report nothing of a text but the row count of its last statement,
// so that statement returns as many rows as its verdict.
type Verdict int64

// The verdicts. EndClaim has run unless the key exists.
const (
	NoVerdict   Verdict = iota
	MayRun              // The key is inserted, and neither a parked row nor a horizon concerns it.
	KeyExists           // Nothing is inserted.
	MaybeParked         // The key is inserted, see Checked.
	MaybeBehind         // The key is inserted, and Check has to read the horizon.
)

// startClaim takes the results of Timeouts, and whether to save the session's settings.
var startClaim = newPrepared(Evaluate(`case when $3::boolean then num_nulls(` + SaveSession + `) end, ` +
	LimitClaim(`$1::text`, `$2::text`) + `, set_config('ackafter.inserted', 'off', true)`))

// reportInsert follows Single.Claim. Citus rejects it.
const reportInsert = ` returning set_config('ackafter.inserted', 'on', true)`

// verdictOf returns the last statement. It takes the arguments of Single.Check, but a null source means that no
// horizon applies. A source without a horizon has that of its consumer.
func verdictOf(prefix, maybeParked string) *Prepared {
	maybeBehind := `coalesce((select (` + mayCover + `) is true from ` + prefix + `inbox_horizons h where ` + isHorizon + `), $4::text <> '')`
	return newPrepared(fmt.Sprintf(`select generate_series(1, case
  when current_setting('ackafter.inserted') <> 'on' then %d
  when %s then %d
  when %s then %d
  else %d end)`, KeyExists, maybeParked, MaybeParked, maybeBehind, MaybeBehind, MayRun))
}

// Calls returns what follows BEGIN, or COMMIT AND CHAIN if chained: the limits, Claim with the arguments in row, and the Verdict.
func (s *Single) Calls(c *driver.Claim, row []any, o driver.BeginOptions, chained bool) []Call {
	const source = 3
	wait, idle := Timeouts(o.LockTimeout, o.IdleTimeout)
	check, args := s.checkFor(c, row, o.Order)
	if _, placed := partitions.Of(c); !placed || o.IgnoreHorizon {
		args[source] = nil
	}
	return []Call{{startClaim, []any{wait, idle, !chained}}, {s.reportingClaim, row}, {check.verdict, args}}
}
