package inboxsql

import (
	"context"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/pgsql"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// On PostgreSQL, a transaction with one message has no guard row and no savepoint, because it holds
// no other work to protect. A failed run therefore rolls back its claim too, and Park claims the key
// again. The store still sets the savepoint before a statement for which pgsql.NeedsSavepoint is true.

// isSingle reports whether claims get such a transaction. A parked message does not: its
// row has to stay locked when the handler fails.
func (s *Store) isSingle(cs []claim) bool {
	return s.single != nil && len(cs) == 1 && cs[0].Parked.ID == 0 && !cs[0].forLease
}

// takeSingle is take for one claim.
func (d postgres) takeSingle(ctx context.Context, q querier, c *claim) ([]bool, error) {
	n, err := affected(q.ExecContext(ctx, d.single.Claim, c.rowArgs()...))
	return []bool{n == 1}, d.explain(ctx, q, err)
}

// rowArgs are the parameters of pgsql.Single.Claim.
func (c *claim) rowArgs() []any {
	const eventTime = 7
	if c.args == nil {
		c.args = sqlstore.ClaimArgs(&c.Claim, c.Retention)
		if micros, _ := c.args[eventTime].(*int64); micros != nil {
			c.args[eventTime] = time.UnixMicro(*micros).UTC()
		}
	}
	return c.args
}

// checkSingle completes the entry of a new key with one query, and reports whether that
// was enough.
func (b *batch) checkSingle(ctx context.Context, deadline time.Time) (ok bool, err error) {
	if !b.noSavepoint || !b.entries[0].Claimed() || len(b.replaced) > 0 {
		return false, nil
	}
	c := &b.claims[0].Claim
	query, args := b.store.single.Check(c, b.claims[0].rowArgs(), b.options.Order)
	var checked *pgsql.Checked
	err = readRows(ctx, b.s.own, query, args, func(rows sqlstore.Rows) (err error) {
		checked, err = pgsql.ScanChecked(rows)
		return err
	})
	if err != nil {
		return false, err
	}
	if b.entries[0].Behind, ok = checked.Behind(c, b.options.IgnoreHorizon); ok {
		return true, nil
	}
	return false, b.store.d.limitWaits(ctx, b.s, b.until(deadline))
}

// undoSingle rolls back a run together with its claim.
func (b *batch) undoSingle(ctx context.Context) error {
	if err := b.s.exec(ctx, "rollback"); err != nil {
		return err
	}
	b.undone, b.s.open, b.s.settings = true, false, untouched
	return nil
}

// reclaim begins again after undoSingle. If another transaction has handled the key
// meanwhile, the error wraps inbox.ErrInFlight.
func (b *batch) reclaim(ctx context.Context) error {
	if !b.undone {
		return nil
	}
	ctx, cancel := b.store.withTimeout(ctx, b.options.LockTimeout)
	defer cancel()
	b.undone, b.replaced = false, nil
	err := b.open(ctx, time.Now().Add(b.options.LockTimeout))
	switch {
	case b.store.d.lockTimedOut(err):
		return b.fail(fmt.Errorf("claim again: %w: %w", driver.ErrInFlight, err))
	case err != nil:
		return b.fail(fmt.Errorf("claim again: %w", b.store.timedOut(ctx, err)))
	case !b.entries[0].Claimed():
		return b.fail(fmt.Errorf("claim again: %w: the outcome is now %q", driver.ErrInFlight, b.entries[0].Outcome))
	}
	return nil
}
