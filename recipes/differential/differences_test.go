package differential_test

import (
	"os"
	"strings"
	"testing"
)

// difference is a handler that works in a plain transaction, and that the inbox has to fail.
type difference struct {
	row     string // how its row in docs/contract.md begins
	on      func(d *target) bool
	handler handler
	remedy  string // in the error
	// unseen means that only the handler gets the error. An HTTP handler does not return it, so it has no remedy there.
	unseen bool
}

func anyError(err error) bool { return err != nil }

var differences = []difference{
	{row: "Commits or rolls back", on: func(*target) bool { return true }, remedy: "return nil to commit", handler: inOrder(statements(book), func(r *run) error {
		r.committed = true
		if r.pgx != nil {
			return r.pgx.Commit(r.ctx)
		}
		return r.sql.Commit()
	})},
	{
		row: "Sends `SET TRANSACTION", on: func(d *target) bool { return onPostgres(d) && !isSerializable(d) }, remedy: "Config.Isolation",
		handler: statements("set transaction isolation level serializable", book),
	},
	{row: "Begins with `LOCK TABLE`", on: snapshotPrecedesLocks, remedy: "READ COMMITTED or SERIALIZABLE", handler: lockTableAndBook},
	{row: "Sends DDL", on: onMySQL, remedy: "run DDL outside of the handler", handler: statements(book, "truncate charges")},
	{row: "Ignores an error", on: survivesErrors, remedy: "roll back to a savepoint", handler: catching(anyError, "delete from missing", book)},
	{row: "Passes a statement of the pool", on: onSQLTx, remedy: "prepare the statement on", unseen: true, handler: func(r *run) error {
		st, err := r.db.PrepareContext(r.ctx, r.expand(book))
		if err != nil {
			return err
		}
		defer st.Close()
		inTx := r.sql.StmtContext(r.ctx, st)
		defer inTx.Close()
		_, err = inTx.ExecContext(r.ctx)
		return err
	}},
}

func TestDifferencesFailLoudly(t *testing.T) {
	t.Parallel()
	onEachTarget(t, func(t *testing.T, d *target) {
		for _, diff := range differences {
			if diff.on(d) {
				t.Run(diff.row, func(t *testing.T) { diff.check(t, d) })
			}
		}
	})
}

func (diff difference) check(t *testing.T, d *target) {
	t.Helper()
	must(t, deliver(t, d.newService(t, diff.handler, 1), plain, 0))
	if got, _, _ := d.read(t); got.bookings != 1 {
		t.Errorf("a plain transaction leaves %+v", got)
	}
	for _, entry := range owningEntries {
		t.Run(entry, func(t *testing.T) {
			err := deliver(t, d.newService(t, diff.handler, 1), entry, 0)
			if got, _, _ := d.read(t); err == nil || got != (rows{}) {
				t.Fatalf("%s: %v, and %+v; want an error and no rows", entry, err, got)
			}
			hasRemedy := entry != "HTTP" || !diff.unseen
			if hasRemedy && !strings.Contains(err.Error(), diff.remedy) {
				t.Errorf("%s: %q does not name the remedy %q", entry, err, diff.remedy)
			}
		})
	}
}

func TestContractListsTheDifferences(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/contract.md")
	must(t, err)
	for _, diff := range differences {
		if !strings.Contains(string(page), "| "+diff.row) {
			t.Errorf("no row begins with %q", diff.row)
		}
	}
}
