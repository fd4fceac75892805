package moving_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/ackafter/ackafter/inbox"
)

// The pool has one connection, so a joined call that took another would hang.
func TestJoinedDBInEveryEntry(t *testing.T) {
	t.Parallel()
	onEachSQLStore(t, func(t *testing.T, s site[*sql.Tx]) {
		for _, entry := range []string{"run", "batch", "process", "webhook", "step", "http", "leased", "leasedstep"} {
			kept, rejected := entry+"-kept", entry+"-rejected"
			work := func(ctx context.Context, _ *sql.Tx, id string) error {
				own, err := s.joined.BeginTx(ctx, nil)
				if err != nil {
					return err
				}
				if err := errors.Join(s.write(ctx, own, id), own.Commit()); err != nil || id == kept {
					return err
				}
				return inbox.Permanent(errRejected)
			}
			job[*sql.Tx]{site: s, name: entry, ids: []string{kept, rejected, kept}, work: work}.through(t, entry)
			for id, want := range map[string]int{kept: 1, rejected: 0} {
				if got, err := s.count(t.Context(), id); got != want || err != nil {
					t.Errorf("%s has %d rows, want %d: %v", id, got, want, err)
				}
			}
		}
	})
}
