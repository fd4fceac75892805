package inboxsql

import (
	"database/sql"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/internal/driver"
)

// Only the journal mode DELETE needs more than FULL. The store starts in every case.
func TestSQLiteSyncFinding(t *testing.T) {
	t.Parallel()
	for pragmas, want := range map[string]bool{
		"synchronous(FULL)": true, // DELETE is SQLite's default.
		"synchronous(FULL)&_pragma=journal_mode(DELETE)":   true,
		"synchronous(EXTRA)&_pragma=journal_mode(DELETE)":  false,
		"synchronous(FULL)&_pragma=journal_mode(TRUNCATE)": false,
		"synchronous(FULL)&_pragma=journal_mode(PERSIST)":  false,
		"synchronous(FULL)&_pragma=journal_mode(WAL)":      false,
	} {
		t.Run(pragmas, func(t *testing.T) {
			t.Parallel()
			db, err := sql.Open("sqlite", "file:"+filepath.Join(t.TempDir(), "inbox.db")+"?_pragma=foreign_keys(1)&_pragma="+pragmas)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = db.Close() })
			store, err := New(db)
			if err == nil {
				err = store.Migrate(t.Context())
			}
			if err == nil {
				err = store.Check(t.Context())
			}
			if err != nil {
				t.Fatal(err)
			}
			found, err := store.Advise(t.Context(), driver.AdviceRequest{})
			got := slices.ContainsFunc(found, func(f driver.Finding) bool {
				return f.Code == "synchronous" && f.Severity == driver.SeverityWarning && strings.Contains(f.Advice, "WAL") && strings.Contains(f.Advice, "EXTRA")
			})
			if err != nil || got != want {
				t.Errorf("found %+v, %v; want the warning: %v", found, err, want)
			}
		})
	}
}
