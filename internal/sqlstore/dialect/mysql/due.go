package mysql

import (
	"cmp"
	"context"
	"slices"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// laneSearch is one call of findInLanes. Its queries take the consumer as $1, and Order.BlockedByDead as $2.
type laneSearch struct {
	run sqlstore.Runner
	*driver.LeaseRequest
}

// laneRow is a pending row in a lane.
type laneRow struct {
	id     int64
	lane   string
	canRun bool // it can be leased once the rows before it are
	leased bool
	length int // of its lane, as far as the walk has read it
}

const (
	laneRowColumns = `p.id, p.lane, ` + sqlstore.IsReady + ` and not ($2 and exists (select 1 from @inbox_parked as d force index (inbox_parked_lanes)
  where d.consumer = $1 and d.lane_state = 2 and d.lane = p.lane and d.id < p.id)), not ` + sqlstore.NotLeased
	pendingByLane = ` from @inbox_parked as p force index (inbox_parked_lanes) where p.consumer = $1 and p.lane_state = 1`
	pendingByTime = ` from @inbox_parked as p force index (inbox_parked_due) where p.consumer = $1 and p.lane_state = 1`
)

func laneRowDest(r *laneRow) []any { return []any{&r.id, &r.lane, &r.canRun, &r.leased} }

// findInLanes implements sqlstore.Syntax.FindInLanes. A step of its walk is the first row of a lane.
func findInLanes(ctx context.Context, run sqlstore.Runner, r *driver.LeaseRequest, q *sqlstore.DueQuery) (found sqlstore.DueFound, err error) {
	s := laneSearch{run, r}
	due, err := sqlstore.Query(ctx, run, statement(`select p.lane`+pendingByTime+` and p.due_at <= {now} and `+sqlstore.NotLeased+`
order by p.due_at limit $2`, r.Consumer, sqlstore.MaxDue), func(lane *[]byte) []any { return []any{lane} })
	if err != nil {
		return found, err
	}
	lanes := alternate(q.Changed, due)
	if q.DueFirst {
		lanes = alternate(due, q.Changed)
	}
	heads, err := s.firstRows(ctx, lanes, 1)
	if err != nil {
		return found, err
	}
	for _, head := range heads {
		if head.canRun || head.leased {
			found.Busy = append(found.Busy, []byte(head.lane))
		}
	}
	if found.ChangedOrDue, err = s.follow(ctx, heads); err != nil {
		return found, err
	}
	var waiting bool
	err = run(ctx, statement(`select exists (select 1`+pendingByTime+` and p.due_at = {infinity})`, r.Consumer).Scan(&waiting))
	found.Walk.Ended = true
	if err == nil && (waiting || len(due) == sqlstore.MaxDue) {
		found.Walk, err = s.walk(ctx, q.After, nil, q.Steps)
		if rest := q.Rest(&found); err == nil && rest != nil {
			var wrapped sqlstore.LaneWalk
			wrapped, err = s.walk(ctx, nil, q.After, rest.Steps)
			found.Walk.Join(&wrapped)
		}
	}
	return found, err
}

// alternate takes lanes from both lists in turn, each lane once.
func alternate(first, second [][]byte) (lanes []string) {
	for i := range max(len(first), len(second)) {
		for _, from := range [][][]byte{first, second} {
			if i < len(from) && !slices.Contains(lanes, string(from[i])) {
				lanes = append(lanes, string(from[i]))
			}
		}
	}
	return lanes
}

// firstRows returns up to limit rows of each lane, in order.
func (s laneSearch) firstRows(ctx context.Context, lanes []string, limit int) (all []laneRow, err error) {
	args := make([][]any, len(lanes))
	places := map[string]int{}
	for i, lane := range lanes {
		args[i] = []any{s.Consumer, s.Order.BlockedByDead, lane, limit}
		places[lane] = i
	}
	err = queryEach(ctx, s.run, statement(`select `+laneRowColumns+pendingByLane+` and p.lane = $3 order by p.id limit $4`).Each(func(rows sqlstore.Rows) error {
		all = append(all, laneRow{})
		return rows.Scan(laneRowDest(&all[len(all)-1])...)
	}), args)
	slices.SortFunc(all, func(a, b laneRow) int { return cmp.Or(places[a.lane]-places[b.lane], cmp.Compare(a.id, b.id)) })
	return all, err
}

// follow returns the rows of each head's lane up to the first that cannot run, and one row more than Limit at most. The
// lanes get equal shares, so that all workers get one.
func (s laneSearch) follow(ctx context.Context, heads []laneRow) (found []sqlstore.DueRow, err error) {
	wanted := s.Limit + 1
	var lanes []string
	ids := map[string][]int64{}
	for _, head := range heads {
		if head.canRun && len(lanes) < wanted {
			lanes = append(lanes, head.lane)
			ids[head.lane] = []int64{head.id}
		}
	}
	open := slices.Clone(lanes) // They have depth rows each, and may have more.
	for depth, total := 1, len(lanes); total < wanted && len(open) > 0; {
		depth += (wanted - total + len(open) - 1) / len(open)
		rows, err := s.firstRows(ctx, open, depth)
		if err != nil {
			return nil, err
		}
		deeper := runnableIDs(rows)
		for _, lane := range open {
			total += len(deeper[lane]) - len(ids[lane])
			ids[lane] = deeper[lane]
		}
		open = slices.DeleteFunc(open, func(lane string) bool { return len(ids[lane]) < depth })
	}
	for _, lane := range lanes {
		for _, id := range ids[lane] {
			found = append(found, sqlstore.DueRow{ID: id, Lane: []byte(lane)})
		}
	}
	return found[:min(len(found), wanted)], nil
}

// runnableIDs takes the result of firstRows, and returns the rows of each lane up to the first that cannot run.
func runnableIDs(rows []laneRow) map[string][]int64 {
	ids := map[string][]int64{}
	var stopped string
	for _, row := range rows {
		if !row.canRun || row.lane == stopped {
			stopped = row.lane
			continue
		}
		ids[row.lane] = append(ids[row.lane], row.id)
	}
	return ids
}

// walk visits the lanes after one, and up to last unless that is empty. Each query reads a part of the index, and the next
// one skips the rest of its last lane. MariaDB would read all rows to group them by lane.
func (s laneSearch) walk(ctx context.Context, after, last []byte, steps int) (w sqlstore.LaneWalk, err error) {
	const rowsPerQuery, stepsPerQuery = 250, 25
	var heads []laneRow
	likely := 0 // rows behind heads that can run
	for w.Last = after; w.Steps < steps && !w.Ended && likely <= s.Limit; {
		more, err := sqlstore.Query(ctx, s.run, statement(`select `+laneRowColumns+`, f.n from (select min(id) as id, count(*) as n from (select p.id, p.lane`+pendingByLane+`
  and p.lane > $3 and ($4 = '' or p.lane <= $4) order by p.lane, p.id limit $5) as part group by lane) as f
straight_join @inbox_parked as p on p.id = f.id order by p.lane`, s.Consumer, s.Order.BlockedByDead, string(w.Last), string(last), rowsPerQuery),
			func(r *laneRow) []any { return append(laneRowDest(r), &r.length) })
		if err != nil {
			return w, err
		}
		for _, head := range more {
			if head.canRun {
				likely += head.length
			}
		}
		w.Ended = len(more) == 0
		if !w.Ended {
			heads = append(heads, more...)
			w.Steps = w.Steps + max(len(more), stepsPerQuery)
			w.Last = []byte(more[len(more)-1].lane)
		}
	}
	w.Rows, err = s.follow(ctx, heads)
	if len(w.Rows) > s.Limit {
		w.Last = w.Rows[s.Limit].Lane
		w.Ended = false
	}
	return w, err
}
