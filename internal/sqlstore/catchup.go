package sqlstore

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/internal/column"
)

// A duplicate that arrives within the window can wait beyond it: at the broker of a consumer that is stopped, paused or
// behind, or in the parked table. Its key has to last until then. A claim applies driver.Claim.WaitingSince
// to the row that it has read, so its statements stay as they are. The purge applies IsAwaited.

// IsAwaited is true if a waiting message or a repair may need the key of row i. The subquery has the form that Citus needs.
//
// The last_seen_at of a retired name is driver.RetiredAt. A dead letter with one of the three reasons has already met its
// key or its horizon, and its retry is meant to run once the key has expired.
const IsAwaited = `(exists (select 1 from {unsharded @inbox_consumers} as c
    where c.consumer = i.consumer and c.caught_up_at < i.expires_at and c.last_seen_at > {time 1000000})
  or {parked-before-expiry w.state <> 'discarded' and w.reason not in ('conflict', 'outside window', 'key expired')}
  or {in-repair})`

// CatchUp implements [driver.Purger].
func (s *Store) CatchUp(ctx context.Context, consumer string, to time.Time) (time.Time, error) {
	return call(ctx, s, ofConsumer("record the progress", consumer), func(ctx context.Context) (at time.Time, err error) {
		read := statement(`select caught_up_at from @inbox_consumers where consumer = $1`, consumer).ScanIfAny(new(bool), (*column.Time)(&at))
		if !to.IsZero() {
			err = s.write(ctx, statement(`update @inbox_consumers set caught_up_at = {greatest coalesce(caught_up_at, first_seen_at), {time $2}}
where consumer = $1`, consumer, Micros(to)), read)
			return at, err
		}
		if err := s.db.Read(ctx, read); err != nil || !at.IsZero() {
			return at, err
		}
		err = s.write(ctx, statement(`update @inbox_consumers set caught_up_at = first_seen_at where consumer = $1 and caught_up_at is null`, consumer), read)
		return at, err
	})
}
