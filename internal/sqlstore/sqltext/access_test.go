package sqltext_test

import (
	"testing"

	"github.com/ackafter/ackafter/internal/sqlstore/sqltext"
)

func TestFirstAccess(t *testing.T) {
	t.Parallel()
	for want, texts := range map[sqltext.Access][]string{
		sqltext.NoAccess:  {"", ";", "set local a.b = '; lock t'", "savepoint lock", "-- lock t"},
		sqltext.TableLock: {"lock t", "/* why */ LOCK TABLE t", "set local lock_timeout = 1; lock t; select 1"},
		sqltext.Query:     {"select 1; lock t", "(select 1)", "update t set lock = 1"},
	} {
		for _, text := range texts {
			if got := sqltext.FirstAccess(text); got != want {
				t.Errorf("%q: access %d, want %d", text, got, want)
			}
		}
	}
}
