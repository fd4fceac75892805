package sqlstore

import (
	"strconv"
	"strings"
	"time"
)

// CommitLockTimeout bounds lock waits at the end of a batch, such as those of deferred constraints and
// NOTIFY. A timeout there rolls back the whole batch, so it is longer than a handler's usually is, but far
// below the default deadlock_timeout.
const CommitLockTimeout = 100 * time.Millisecond

// LimitLockWaits returns the statement that sets lock_timeout for the rest of a PostgreSQL transaction.
func (d *Dialect) LimitLockWaits(wait time.Duration) string {
	set := "set local lock_timeout = " + strconv.FormatInt(max(wait.Milliseconds(), 1), 10)
	if !d.IsCitus() {
		return set
	}
	return strings.Replace(citusMacros["on-workers"], "ARG", set, 1)
}

// CheckDeferred returns the statements that directly precede a COMMIT under CommitLockTimeout. They make it
// fail if a deferred trigger may have caught that timeout.
//
// The client's clock would show that only after the commit. But COMMIT runs the query of a cursor WITH HOLD
// after the deferred triggers, and this query fails if they took as long as the timeout. SET CONSTRAINTS
// would also run them early, but changes when their own writes are checked. The empty cursor stays in the
// session until the next batch closes it, so that nothing can fail after COMMIT.
//
// A Citus worker runs its deferred triggers later still, so there any such trigger fails the batch.
func (d *Dialect) CheckDeferred() []string {
	const triggers = `select ('deferred trigger ' || tgname || ' could hide a lock timeout of this batch')::integer
from pg_trigger where tgdeferrable and not tgisinternal and tgenabled <> 'D' and `
	query := triggers + `(select clock_timestamp() - statement_timestamp() >= interval '` +
		strconv.FormatInt(CommitLockTimeout.Milliseconds(), 10) + ` ms')`
	if d.IsCitus() {
		query += "\nunion all " + triggers + `tgrelid in (select logicalrelid from pg_dist_partition)`
	}
	return []string{"close all", "declare ackafter_commit no scroll cursor with hold for " + query}
}
