package ackafter_test

import (
	"context"
	"database/sql"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
)

// markCounter counts crash marks, each of which costs two commits.
type markCounter struct {
	inbox.Store[*sql.Tx]
	marks atomic.Int64
}

func (s *markCounter) MarkStart(ctx context.Context, c driver.Claim) (int, error) {
	s.marks.Add(1)
	return s.Store.MarkStart(ctx, c)
}

func TestOneKillDoesNotMarkABacklogOfJobs(t *testing.T) {
	t.Parallel()
	const jobs = 200
	r := newPostgresRig(t)
	store := &markCounter{Store: r.store}
	app := must(ackafter.New(inbox.Store[*sql.Tx](store), &ackafter.Config{Logger: r.logger()}))
	job := app.Job("notes", note, nil)
	must(r.db.ExecContext(t.Context(), `insert into inbox_runs (consumer, run_id, beat_at) values ('notes', 'killed', now() - interval '1 minute')`))
	var backlog []string
	for i := range jobs {
		backlog = append(backlog, strconv.Itoa(i))
	}
	r.add(r.newApp().Job("notes", note, &ackafter.JobConfig[string]{AddOnly: true}), backlog...)
	r.start(app)
	r.eventually("the backlog has run", func() bool { return r.count("bookings") == jobs })
	marks := store.marks.Load()
	if marks == 0 || marks > jobs/2 { // About 20: the jobs arrive group by group, and so only roughly by age.
		t.Errorf("%d of %d jobs were marked", marks, jobs)
	}

	r.add(job, backlog...)
	r.eventually("a later backlog has run", func() bool { return r.count("bookings") == 2*jobs })
	if later := store.marks.Load() - marks; later > 0 {
		t.Errorf("%d jobs were marked that are newer than the crash", later)
	}
}
