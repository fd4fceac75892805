package sqlstore

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// UndoneKey is a key with a stored action "undo".
type UndoneKey struct {
	Key
	// Retention is that of its consumer in microseconds; zero: for ever.
	Retention int64
}

// UndoneKeys returns the keys of r that were undone less than their consumer's retention ago. If such a key has run again,
// it still has its row. An earlier one may have been purged since, and is then free for a later event.
func UndoneKeys(ctx context.Context, run Runner, r *driver.EraseRequest) ([]UndoneKey, error) {
	where := newCondition()
	where.equal("x.tenant", r.Tenant)
	where.equal("x.consumer", r.Consumer)
	where.messageKeys("x.message_key", r.MessageKey, r.Prefix)
	query := `select distinct x.tenant, x.consumer, x.message_key, coalesce(c.retention_us, 0)
from @inbox_actions as x join @inbox_consumers as c on c.consumer = x.consumer
where x.action = 'undo' and (c.retention_us is null or x.acted_at > {now} - {interval c.retention_us}) and ` + where.sql + ` order by 1, 2, 3`
	return Query(ctx, run, statement(query, where.args...), func(k *UndoneKey) []any { return []any{&k.Tenant, &k.Consumer, &k.MessageKey, &k.Retention} })
}

// Restore returns the statement that inserts the key unless it exists. The row has no fingerprint, so any message is its duplicate.
func (k *UndoneKey) Restore() Statement {
	args := ClaimArgs(&driver.Claim{Worker: "erased after an undo"}, time.Duration(k.Retention)*time.Microsecond)
	copy(args, k.Args())
	return statement(InsertClaim, args...).named(InsertKey)
}
