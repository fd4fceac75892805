package sqlstore

import (
	"time"

	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// This file has the statements that both stores send at the start and the end of a handler's transaction
// on PostgreSQL.

// MaxChained limits how long a worker keeps one connection for chained transactions, see driver.Chainer.
// A pool checks and retires only the connections that it holds.
const MaxChained = time.Second

const (
	// The guard row violates a deferred foreign key, so a handler's COMMIT fails while it exists. If it is
	// gone, a handler has replaced the transaction, and removeGuard fails with pgsql.StateReplaced.
	addGuard    = `insert into @inbox_guard (id) select txid_current()`
	removeGuard = `with g as (delete from @inbox_guard where id = txid_current() returning 1) select 1 / count(*) from g`

	// A COMMIT waits for a standby only if its transaction has written. These two write for one that has only
	// read, because a row that it found may not be replicated yet. The guard table needs no further privilege.
	addStandbyRow    = addGuard + ` where ` + pgsql.Replicated
	removeStandbyRow = `delete from @inbox_guard where id = txid_current_if_assigned() and ` + pgsql.Replicated
	// emitForStandby is for Citus, where a guard row would force a two-phase commit. Unlike CASE, the
	// block needs the privilege for the function only if it calls it.
	emitForStandby = `do $$ begin if ` + pgsql.Replicated + ` then perform pg_logical_emit_message(true, 'ackafter', ''); end if; end $$`
)

// FirstStatements returns the SQL that precedes the claims. In a guarded transaction, a handler's COMMIT fails.
func (d *Dialect) FirstStatements(guarded bool) []string {
	switch {
	case d.IsCitus() && guarded:
		return []string{d.Expand(durableWorkers), openGuard}
	case d.IsCitus():
		return []string{d.Expand(durableWorkers)}
	case guarded:
		return []string{d.Expand(addGuard)}
	}
	return nil
}

// Ending describes a transaction that is about to commit.
type Ending struct {
	Guarded    bool // see FirstStatements
	OnlyRead   bool // it may have written nothing but the guard row
	Replicated bool // pgsql.Replicated may be true
}

// LastStatements returns the SQL that follows all other writes. It needs pgsql.UseSession.
func (d *Dialect) LastStatements(e Ending) (all []string) {
	switch {
	case d.IsCitus():
		all = append(all, d.keepAtomic())
		if e.Guarded {
			all = append(all, closeGuard)
		}
		if e.Replicated {
			all = append(all, emitForStandby)
		}
	case e.Guarded:
		all = append(all, d.Expand(removeGuard))
	case e.Replicated && e.OnlyRead:
		all = append(all, d.Expand(addStandbyRow), d.Expand(removeStandbyRow))
	}
	return all
}
