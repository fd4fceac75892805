package moving_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/driver"
)

// The function can read the committed row only if the entry has released the pool's one connection.
func TestAfterCommitInEveryEntry(t *testing.T) {
	t.Parallel()
	onEachStore(t, testAfterCommit, testAfterCommit)
}

func testAfterCommit[Tx any](t *testing.T, s site[Tx]) {
	for _, entry := range []string{"run", "batch", "process", "webhook", "step", "http", "leased", "leasedstep"} {
		var seen []string
		j := job[Tx]{site: s, name: entry, ids: []string{"a", "b", "bad", "a", "c", "d"}}
		j.work = func(ctx context.Context, tx Tx, id string) error {
			read := func(ctx context.Context) error {
				rows, err := s.count(ctx, entry+id)
				seen = append(seen, fmt.Sprint(id, "=", rows))
				return err
			}
			panics := func(context.Context) error { panic("no cache") }
			err := errors.Join(s.write(ctx, tx, entry+id), inbox.AfterCommit(ctx, panics), inbox.AfterCommit(ctx, read))
			if id == "bad" {
				return inbox.Permanent(errRejected)
			}
			return err
		}
		log := j.through(t, entry)
		if want := []string{"a=1", "b=1", "c=1", "d=1"}; !slices.Equal(seen, want) {
			t.Errorf("%s: the functions saw %v, want %v\n%s", entry, seen, want, log)
		}
	}
}

// unanswered is a store whose first COMMIT gets no response.
type unanswered struct {
	*inboxpgx.Store
	commits, used bool
}

func (s *unanswered) Begin(ctx context.Context, claims []driver.Claim, o driver.BeginOptions) (driver.Batch[pgx.Tx], error) {
	b, err := s.Store.Begin(ctx, claims, o)
	if err != nil || s.used {
		return b, err
	}
	s.used = true
	return unansweredBatch{b, s.commits}, nil
}

type unansweredBatch struct {
	driver.Batch[pgx.Tx]
	commits bool
}

func (b unansweredBatch) Commit(ctx context.Context) error {
	if b.commits {
		return errors.Join(inbox.ErrCommitUnknown, b.Batch.Commit(ctx))
	}
	return inbox.ErrCommitUnknown
}

func TestAfterUnansweredCommit(t *testing.T) {
	t.Parallel()
	s := pgxSite(t)
	for _, entry := range []string{"process", "http"} {
		for commits, want := range map[bool]int{true: 0, false: 1} {
			calls := 0
			j := job[pgx.Tx]{site: s, name: fmt.Sprint(entry, commits), ids: []string{"a"}}
			j.store = &unanswered{Store: s.store.(*inboxpgx.Store), commits: commits}
			j.work = func(ctx context.Context, _ pgx.Tx, _ string) error {
				return inbox.AfterCommit(ctx, func(context.Context) error {
					calls++
					return nil
				})
			}
			if log := j.through(t, entry); calls != want || !strings.Contains(log, "was dropped") {
				t.Errorf("%s: %d calls, want %d and a warning\n%s", j.name, calls, want, log)
			}
		}
	}
}

func TestAfterCommitOutlastsARolledBackSavepoint(t *testing.T) {
	t.Parallel()
	rows := -1
	j := job[pgx.Tx]{site: pgxSite(t), name: "wallet", ids: []string{"a"}}
	j.work = func(ctx context.Context, tx pgx.Tx, id string) error {
		savepoint, err := tx.Begin(ctx)
		if err != nil {
			return err
		}
		read := func(ctx context.Context) (err error) {
			rows, err = j.count(ctx, id)
			return err
		}
		return errors.Join(j.write(ctx, savepoint, id), inbox.AfterCommit(ctx, read), savepoint.Rollback(ctx))
	}
	j.through(t, "process")
	if rows != 0 {
		t.Errorf("rows = %d, want a call that finds none", rows)
	}
}
