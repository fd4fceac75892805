package inboxsql_test

import "testing"

// A handler that checks RowsAffected must get the count of its own statement. modernc.org/sqlite
// 1.48.1 gives that of an earlier one after RETURNING.
func TestRowsAffectedAfterReturning(t *testing.T) {
	t.Parallel()
	store, _ := sqliteStore(t)
	tx := start(t, begin(t, store, "a"), 0)
	mustExec(t, tx, "insert into effects (k) values ('x'), ('x'), ('y')")
	result, err := tx.ExecContext(t.Context(), "update effects set n = 2 where k = 'x' returning n")
	if err != nil {
		t.Fatal(err)
	}
	if n, err := result.RowsAffected(); n != 2 || err != nil {
		t.Errorf("RowsAffected = %d, %v, want 2", n, err)
	}
}
