package inboxsql

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// CommitAndBegin implements driver.Chainer. On PostgreSQL it sends COMMIT, the next BEGIN and the next claim
// as one text. Unless that inserts the key, the caller falls back to Store.Begin.
func (b *batch) CommitAndBegin(ctx context.Context, o driver.BeginOptions, claims func() []driver.Claim) (begun func(context.Context) driver.Batch[*sql.Tx], err error) {
	d, ok := b.store.d.(postgres)
	if !ok || o.LockTimeout <= 0 || !b.mayKeepConn() {
		return nil, b.Commit(ctx)
	}
	cs, invalid := sortedClaims(claims())
	// Store.Begin records a new partition in a transaction of its own.
	if invalid != nil || !b.store.isSingle(cs) || len(b.store.newPartitions(cs, o)) > 0 {
		return nil, b.Commit(ctx)
	}
	claimed, err := b.end(ctx, func(ctx context.Context) (bool, error) { return d.commitAndClaim(ctx, b.s, &cs[0], o) })
	if !claimed {
		return nil, err
	}
	b.s.chained()
	next := b.store.batchOn(b.s, b.slot, cs, o)
	next.noSavepoint, next.entries[0].Outcome = true, driver.FirstAttempt
	return func(ctx context.Context) driver.Batch[*sql.Tx] {
		ctx, cancel := next.store.withTimeout(ctx, o.LockTimeout)
		defer cancel()
		if next.checkClaims(ctx, time.Now().Add(o.LockTimeout)) != nil {
			next.abort(ctx)
			return nil
		}
		return next
	}, nil
}

// mayKeepConn reports whether the next transaction may use this connection without releasing it.
//
// After a handler's SET, the driver gets its chance to reset the session. pgdriver closes the connection if
// the claim times out, which would hide the result of COMMIT.
func (b *batch) mayKeepConn() bool {
	s := b.s
	if b.store.noChaining || !s.unguarded || s.sealed || s.pgdriver || b.undone || time.Since(s.since) > sqlstore.MaxChained {
		return false
	}
	// Hooks and the application need another connection. A *sql.DB that closes all idle ones may be on top
	// of another pool, whose size and hooks are unknown.
	use := b.store.db.Stats()
	canOpen := use.MaxIdleClosed == 0 && (use.MaxOpenConnections == 0 || use.InUse < use.MaxOpenConnections)
	return (use.Idle > 0 || canOpen) && !b.store.budget.Wanted()
}

// commitAndClaim is commit, and reports whether it has also begun a transaction and inserted the key of c.
//
// An error does not say which statement of the text has failed. So the old transaction writes a random token
// into a setting of the session. The token survives a rollback only if that transaction has committed.
func (d postgres) commitAndClaim(ctx context.Context, s *session, c *claim, o driver.BeginOptions) (claimed bool, err error) {
	token := strconv.FormatUint(rand.Uint64(), 10) //nolint:gosec // It only has to differ from earlier tokens.
	text := append(s.text[:0], d.beforeCommit(s, ", set_config('ackafter.committed', '"+token+"', false)")...)
	text = append(append(text, "commit and chain;"...), d.limitClaim(o)...)
	text = append(text, script(d.FirstStatements(false))...)
	if s.text, err = d.single.AppendClaim(text, c.rowArgs()); err != nil {
		return false, fmt.Errorf("%w: %w", driver.ErrNotCommitted, err)
	}
	inserted, err := s.count(ctx, string(s.text))
	if err == nil {
		return inserted == 1, nil
	}
	if hasCode(err) {
		n, probeErr := s.count(ctx, "rollback; select where current_setting('ackafter.committed', true) = '"+token+"'")
		if s.open = probeErr != nil; n == 1 {
			return false, nil
		} else if probeErr == nil {
			return false, d.commitError(s, err)
		}
	}
	return false, fmt.Errorf("%w: %w", driver.ErrCommitUnknown, err)
}
