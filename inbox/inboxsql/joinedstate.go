package inboxsql

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/ackafter/ackafter/internal/sqlstore/sqltext"
)

// A session remembers its last generated id, its last row count and the names of its savepoints. The store cannot
// restore those, so it fails a run in which one call would get another's.

var (
	errForeignID = errors.New("inboxsql: a statement on JoinedDB asks for the last generated id, but another call has inserted a row since: " +
		"use RETURNING or Result.LastInsertId")
	errForeignCount = errors.New("inboxsql: a statement on JoinedDB asks for the last row count, but another call has sent a statement since: " +
		"use Result.RowsAffected or count(*)")
	errForeignSavepoint = errors.New("inboxsql: two overlapping transactions on JoinedDB have savepoints of the same name: " +
		"give them different names, or run the transactions one after another")
)

// checkout is one use of a JoinedDB's connection: a statement, a transaction or a *sql.Conn. On a pool it
// would have a session to itself. A nil one stands for the handler's *sql.Tx.
type checkout struct {
	run      *run
	returned atomic.Bool

	// The session's lock guards the rest. Statements are numbered by innerTxs.statements.
	lastStatement int
	firstInsert   int
	inserted      []string // tables
	settings      []setting
}

// insertion is the latest insert into a table.
type insertion struct {
	table     string
	statement int
	by        *checkout
}

func (in *innerTxs) recordState(call *joinedCall, usage sqltext.SessionUsage) {
	c := call.from
	if c != nil {
		c.lastStatement = in.statements
	}
	for _, table := range usage.Inserts {
		if in.inserts == nil {
			in.inserts = map[string]insertion{}
		}
		in.inserts[table] = insertion{table: table, statement: in.statements, by: c}
		if c != nil && !slices.Contains(c.inserted, table) {
			c.firstInsert = cmp.Or(c.firstInsert, in.statements)
			c.inserted = append(c.inserted, table)
		}
	}
}

// checkState fails the run if a statement reads what another checkout has overwritten.
func (r *run) checkState(ctx context.Context, c *checkout, usage sqltext.SessionUsage) error {
	wasInterrupted := c.lastStatement != 0 && c.lastStatement != r.inner.statements
	if usage.RowCount && wasInterrupted {
		return r.refuse(errForeignCount)
	}
	if !usage.LastID && !usage.CurrVal {
		return nil
	}
	for _, insert := range r.inner.insertsBeside(c) {
		isOwn := insert.by == c
		mayShareSequence := !isOwn && slices.Contains(c.inserted, insert.table)
		if !usage.LastID && !mayShareSequence {
			continue
		}
		generates, err := r.generatesID(ctx, insert.table, !isOwn)
		switch {
		case err != nil, generates && isOwn:
			return err
		case generates:
			return r.refuse(errForeignID)
		}
	}
	return nil
}

// insertsBeside returns the inserts since c's first insert, the latest first. It returns nil if c has made them all.
func (in *innerTxs) insertsBeside(c *checkout) []insertion {
	since := slices.DeleteFunc(slices.Collect(maps.Values(in.inserts)), func(i insertion) bool { return i.statement < c.firstInsert })
	hasForeign := slices.ContainsFunc(since, func(i insertion) bool { return i.by != c })
	if c.firstInsert == 0 || !hasForeign {
		return nil
	}
	slices.SortFunc(since, func(a, b insertion) int { return b.statement - a.statement })
	return since
}

// generatesID reports whether an insert into a table changes the session's last id. Only on PostgreSQL can its triggers do so.
func (r *run) generatesID(ctx context.Context, table string, withTriggers bool) (_ bool, err error) {
	tables := []string{table}
	if withTriggers && r.store.isPostgres() {
		if tables, err = r.reachedFrom(ctx, tables, true); err != nil {
			return false, err
		}
	}
	for _, name := range tables {
		if d, err := r.definitionOf(ctx, name); err != nil || d.generatesID {
			return d.generatesID, err
		}
	}
	return false, nil
}

// useSavepoints records the transaction's own savepoints. It fails the run if a name would resolve to another
// transaction's savepoint.
func (t *innerTx) useSavepoints(uses []sqltext.SavepointUse) error {
	in := &t.run.inner
	for _, use := range uses {
		hasLater := func(other *innerTx) bool { return other.named[use.Name] > t.named[use.Name] }
		switch {
		case use.Sets:
			if t.named == nil {
				t.named = map[string]int{}
			}
			t.named[use.Name] = in.statements + 1
		case slices.ContainsFunc(in.stack, hasLater):
			return t.run.refuse(errForeignSavepoint)
		case use.Releases:
			delete(t.named, use.Name)
		}
	}
	return nil
}
