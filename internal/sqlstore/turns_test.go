package sqlstore_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/ackafter/ackafter/internal/sqlstore"
)

func rows(lane string, ids ...int64) (all []sqlstore.DueRow) {
	for _, id := range ids {
		all = append(all, sqlstore.DueRow{ID: id, Lane: []byte(lane)})
	}
	return all
}

func ids(all []sqlstore.DueRow) (got []int64) {
	for _, r := range all {
		got = append(got, r.ID)
	}
	return got
}

// Each kind gets half of what there is room for, or what the others leave; none is
// left out for ever, not even when there is room for one.
func TestEveryKindHasItsShare(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{1, 2, 3, 4, 20} {
		var s sqlstore.Turns
		seen := map[int64]int{}
		for range 8 {
			q := s.Begin("c")
			found := sqlstore.DueFound{
				NoLane:       []int64{1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1},
				ChangedOrDue: rows("n", 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2, 2), Walk: sqlstore.LaneWalk{Rows: rows("w", 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3)},
			}
			got, left, _ := s.End(&q, &found, limit)
			if len(got) != limit || !left {
				t.Errorf("limit %d: %d rows, left %v", limit, len(got), left)
			}
			for _, r := range got {
				seen[r.ID]++
			}
		}
		if len(seen) != 3 {
			t.Errorf("limit %d: %v", limit, seen)
		}
	}
	var s sqlstore.Turns
	q := s.Begin("c")
	got, left, walking := s.End(&q, &sqlstore.DueFound{NoLane: []int64{1}, ChangedOrDue: rows("n", 2, 3), Walk: sqlstore.LaneWalk{Rows: append(rows("n", 2), rows("w", 4)...), Ended: true}}, 4)
	if left || walking || !slices.Equal(ids(got), []int64{1, 2, 3, 4}) {
		t.Errorf("%v, left %v, walking %v", ids(got), left, walking)
	}
}

// The walk goes on where it stopped: after its last step, or after the last lane that
// was leased; it begins anew at the end. A call that failed changes no place.
func TestWalkGoesOn(t *testing.T) {
	t.Parallel()
	var s sqlstore.Turns
	step := func(after string, w sqlstore.LaneWalk, limit int) (walking bool) {
		t.Helper()
		q := s.Begin("c")
		if string(q.After) != after {
			t.Errorf("the walk begins after %q, want %q", q.After, after)
		}
		_, _, walking = s.End(&q, &sqlstore.DueFound{Walk: w}, limit)
		return walking
	}
	if !step("", sqlstore.LaneWalk{Steps: 1000, Last: []byte("d")}, 2) {
		t.Error("the walk has not ended, but End does not report that")
	}
	failed := s.Begin("c")
	s.Failed(&failed)
	if failed.Steps != 1000 {
		t.Errorf("%d steps", failed.Steps)
	}
	slower := s.Begin("c")
	if s.Failed(&slower); slower.Steps != 500 {
		t.Errorf("%d steps after a failure", slower.Steps)
	}
	for range 20 {
		q := s.Begin("c")
		if s.Failed(&q); q.Steps < 10 {
			t.Errorf("%d steps", q.Steps)
		}
	}
	step("d", sqlstore.LaneWalk{Rows: slices.Concat(rows("e", 1), rows("f", 2), rows("g", 3)), Last: []byte("g")}, 2)
	if step("f", sqlstore.LaneWalk{Ended: true}, 2) {
		t.Error("the walk goes on after its end")
	}
	step("", sqlstore.LaneWalk{Ended: true}, 2)
	if q := s.Begin("other"); len(q.After) != 0 || q.Steps != 1000 {
		t.Errorf("another consumer: %+v", q)
	}
}

func TestRestOfAWalk(t *testing.T) {
	t.Parallel()
	q := sqlstore.DueQuery{After: []byte("d"), Steps: 100}
	ended := sqlstore.DueFound{Walk: sqlstore.LaneWalk{Steps: 40, Ended: true, Last: []byte("z")}}
	rest := q.Rest(&ended)
	if rest == nil || rest.Steps != 60 || len(rest.Changed) != 0 {
		t.Fatalf("rest: %+v", rest)
	}
	ended.Walk.Join(&sqlstore.LaneWalk{Rows: rows("a", 1), Steps: 60, Last: []byte("b")})
	if w := ended.Walk; w.Ended || w.Steps != 100 || string(w.Last) != "b" || len(w.Rows) != 1 {
		t.Errorf("joined: %+v", w)
	}
	for _, c := range []struct {
		after string
		walk  sqlstore.LaneWalk
	}{{"", sqlstore.LaneWalk{Ended: true}}, {"d", sqlstore.LaneWalk{Steps: 40}}, {"d", sqlstore.LaneWalk{Ended: true, Steps: 100}}} {
		l := sqlstore.DueQuery{After: []byte(c.after), Steps: 100}
		if rest := l.Rest(&sqlstore.DueFound{Walk: c.walk}); rest != nil {
			t.Errorf("%+v: rest %+v", c, rest)
		}
	}
}

// Polls check a lane that has changed, or had rows leased, until none of its rows can run.
// A lane that changes during a poll stays on the list.
func TestChangedLanes(t *testing.T) {
	t.Parallel()
	var s sqlstore.Turns
	changed := func() (lanes []string) {
		q := s.Begin("c")
		for _, lane := range q.Changed {
			lanes = append(lanes, string(lane))
		}
		return lanes
	}
	end := func(f sqlstore.DueFound, during string) {
		q := s.Begin("c")
		s.MarkChanged("c", []byte(during))
		f.Walk.Ended = true
		s.End(&q, &f, 10)
	}
	end(sqlstore.DueFound{NoLane: []int64{1}, ChangedOrDue: rows("a", 2, 3), Walk: sqlstore.LaneWalk{Rows: rows("b", 4)}}, "")
	s.MarkChanged("c", nil)
	s.MarkChanged("c", []byte("x"))
	if got := changed(); !slices.Equal(got, []string{"a", "b", "x"}) {
		t.Errorf("changed: %q", got)
	}
	end(sqlstore.DueFound{Busy: [][]byte{[]byte("a")}}, "x")
	if got := changed(); !slices.Equal(got, []string{"x", "a"}) {
		t.Errorf("changed: %q", got)
	}
	end(sqlstore.DueFound{}, "")
	if got := changed(); len(got) != 0 {
		t.Errorf("changed: %q", got)
	}
	for i := range 1500 {
		s.MarkChanged("c", []byte(fmt.Sprint(i)))
	}
	seen := map[string]bool{}
	for range 100 {
		q := s.Begin("c")
		if len(q.Changed) > 50 {
			t.Fatalf("%d lanes in one query", len(q.Changed))
		}
		for _, lane := range q.Changed {
			seen[string(lane)] = true
		}
		s.End(&q, &sqlstore.DueFound{Busy: q.Changed, Walk: sqlstore.LaneWalk{Ended: true}}, 10)
	}
	if len(seen) != 1000 || !seen["1499"] {
		t.Errorf("%d lanes came to their turn, want the last 1000", len(seen))
	}
}
