package inboxpgx

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/partitions"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// A transaction with one message has no guard row and no savepoint, because it holds no other work to
// protect. A failed run therefore rolls back its claim too, and Park claims the key again. If another
// transaction has taken the key by then, the message uses no attempt.
//
// The store still sets the savepoint before anything that could hide a COMMIT: Conn, large objects,
// and statements for which pgsql.NeedsSavepoint is true.

// queueSingle queues BEGIN, the timeouts, the claim and the check.
func (g *begin) queueSingle(q *pgx.Batch) {
	q.Queue(g.store.sqlBegin)
	g.unread = g.store.queueDurable(q)
	g.queueTimeouts(q)
	q.Queue(g.store.single.Claim, g.set.rowArgs(0)...)
	check, args := g.store.single.Check(&g.set.claims[0], g.options.Order)
	q.Queue(check, args...)
}

// readSingle reads the results of queueSingle.
func (g *begin) readSingle(r *reader) {
	r.execs(1 + g.unread)
	g.readTimeouts(r)
	if r.exec().RowsAffected() == 1 {
		g.entries[0], g.inserted[0] = driver.Entry{Outcome: driver.FirstAttempt}, true
	}
	r.row(g.checked.Dest()...)
}

// resolveSingle completes the entry. That takes a round trip only if the check found
// something.
func (g *begin) resolveSingle(ctx context.Context) error {
	if behind, ok := g.checked.Behind(&g.set.claims[0], g.options.IgnoreHorizon); ok {
		if g.entries[0].Claimed() {
			g.entries[0].Behind = behind
		}
		return nil
	}
	sent := sentClaims{of: g.set.order}
	return g.send(ctx, func(q *pgx.Batch) { g.queueChecks(q, &sent) }, func(r *reader) { g.readChecks(r, sent) })
}

// rowArgs are the parameters of pgsql.Single.Claim, for each of some claims.
func (c *claimSet) rowArgs(of ...int) (args []any) {
	for _, i := range of {
		k, cl := c.keys[i], &c.claims[i]
		args = append(args,
			k.Tenant, k.Consumer, k.MessageKey, cl.Fingerprint, sqlstore.Text(cl.MessageID), sqlstore.Text(cl.Source),
			sqlstore.Position(cl.Position), toTime(cl.EventTime), sqlstore.Text(cl.Worker), sqlstore.Text(cl.TraceID),
			sqlstore.Int32(cl.Attempt), sqlstore.Retention(partitions.Retention(cl)))
	}
	return args
}

// undoSingle rolls back a single message's run together with its claim.
func (b *batch) undoSingle(ctx context.Context) error {
	if err := b.savepoint.rollBackAll(ctx); err != nil {
		return err
	}
	b.rolledBack, b.claimUndone, b.inserted[0] = true, true, false
	return nil
}

// reclaim claims the key again after undoSingle. If another transaction has taken the key, the error
// wraps driver.ErrInFlight and no transaction is open.
func (b *batch) reclaim(ctx context.Context) error {
	switch {
	case !b.claimUndone:
		return nil
	case !b.rolledBack:
		return errors.New("its claim was rolled back")
	}
	g, err := b.store.open(ctx, b.conn, b.set, b.options, time.Now().Add(b.options.LockTimeout))
	if err != nil {
		undo(ctx, b.conn)
		return fmt.Errorf("claim again: %w", err)
	}
	if !g.entries[0].Claimed() {
		undo(ctx, b.conn)
		return fmt.Errorf("claim again: %w: the outcome is now %q", driver.ErrInFlight, g.entries[0].Outcome)
	}
	b.tx, b.replicated, b.replaced = g.tx, g.replicated, g.replaced
	b.single, b.claimUndone, b.rolledBack, b.inserted[0], b.savepoint = g.single, false, false, true, g.savepoint()
	return nil
}
