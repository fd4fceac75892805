package sqlstore

import (
	"context"
	"encoding/hex"
	"slices"
	"strconv"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// This file finds the parked rows that can be leased. Turns chooses among them.
//
// A row that waits in a lane has next_attempt_at = infinity, so a search for due rows skips it. It
// has a real time only while it is known to be the first of its lane. A NULL means due now.
//
// The arguments of the queries are:
//
//	$1  the consumer
//	$2  the maximum number of rows of each kind
//	$3  the lane after which the walk resumes
//	$4  the maximum number of steps of the walk
//	$5  whether dead letters block their lanes
//	$6  the lanes that this process has recently changed
//	$7  1 if due lanes take precedence over changed lanes, else 0

// DueIfFirst returns the new next_attempt_at of row p: at for a waiting row that is the first of its
// lane, infinity for another waiting row, and the old value for all other rows.
func DueIfFirst(isFirst, at string) string {
	return `case when p.state <> 'waiting' or p.lane = {empty} then p.next_attempt_at when ` + isFirst + ` then ` + at + ` else {infinity} end`
}

const (
	// IsReady is true if row p can be leased, apart from its place in its lane.
	IsReady = `((p.state = 'waiting' or p.state = 'retry' and ` + dueAt + ` <= {start}) and ` + NotLeased + `)`

	// canRun is 1 if row p can be leased once the pending rows before it are, else 0.
	canRun = `case when ` + IsReady + ` and not (cast($5 as boolean) and coalesce((select d.id < p.id from @inbox_parked as d
    where d.consumer = $1 and d.lane {is-lane p.lane} and d.lane <> {empty} and d.state = 'dead' order by d.lane, d.id limit 1), false)) then 1 else 0 end`

	// These two select from the index inbox_parked_due. It keeps rows with and without a lane apart.
	pendingNoLane = `from @inbox_parked as p {force-index inbox_parked_due} where p.consumer = $1 and {no-lane} and ` + IsPending
	pendingInLane = `from @inbox_parked as p {force-index inbox_parked_due} where p.consumer = $1 and {has-lane} and ` + IsPending

	andDue     = ` and ` + dueAt + ` <= {start} and ` + NotLeased + ` order by ` + dueAt
	andWaiting = ` and ` + dueAt + ` >= {infinity}`
	andNext    = ` and p.state = 'retry' and ` + dueAt + ` > {start} and ` + dueAt + ` < {infinity} order by ` + dueAt + ` limit 1`

	someLaneIsDue = `(select 1 ` + pendingInLane + andDue + ` limit 1) is not null`
	someLaneWaits = `(select 1 ` + pendingInLane + andWaiting + ` order by ` + dueAt + ` limit 1) is not null`

	// laneRows selects from the index inbox_parked_lanes.
	laneRows = `select q.id from @inbox_parked as q where q.consumer = $1 and {in-lanes q}`
	// nextInLane is the id of the row behind row c.
	nextInLane = `(` + laneRows + ` and q.lane {is-lane c.lane} and q.id > c.id order by q.lane, q.id limit 1)`
)

// The queries return rows of (kind, id, lane, n, wait), ordered by kind and n.
const (
	kindNext         = "next"           // wait is the time until the next retry is due; id is 1 if a lane may have a row to lease
	kindNoLane       = "no-lane"        // a row whose lane does not matter
	kindChangedOrDue = "changed-or-due" // a row of a changed or due lane
	kindBusy         = "busy"           // a changed lane whose first row is leased or can be leased
	kindWalk         = "walk"           // a step of the walk that found a row to lease
	kindWalkStop     = "walkstop"       // a step of the walk that found a row that cannot be leased

	noWait = `cast(null as bigint)`

	selectNext = `select '` + kindNext + `' as kind, case when ` + someLaneIsDue + ` or ` + someLaneWaits + ` then 1 else 0 end,
  {empty}, 0 as n, {micros min(w.at) - {start}} from (
  select * from (select ` + dueAt + ` as at ` + pendingNoLane + andNext + `) as a
  union all select * from (select ` + dueAt + ` as at ` + pendingInLane + andNext + `) as b) as w where true {replan}`
)

// findUnordered ignores lanes. It takes only $1, $2, and the number of all its rows as $3.
const findUnordered = `with due (id, at) as (
  select * from (select p.id, ` + dueAt + ` as at ` + pendingNoLane + andDue + ` {limit $2}) as a
  union all select * from (select p.id, ` + dueAt + ` as at ` + pendingInLane + andDue + ` {limit $2}) as b
  union all select * from (select p.id, ` + dueAt + ` as at ` + pendingInLane + andWaiting + ` and ` + IsReady + ` order by ` + dueAt + ` {limit $2}) as c)
` + selectNext + `
union all select '` + kindNoLane + `', id, {empty}, row_number() over (order by at, id), ` + noWait + ` from due
order by kind, n limit $3`

// withChangedOrDue reads the changed lanes and the lanes with a due row, alternating between the two. It follows
// each lane from its first row up to the first one that cannot run. The recursion takes one row of each lane in
// turn, so that all workers get a lane, and ends when its reader has enough rows.
var withChangedOrDue = `due (lane, at) as materialized (select p.lane, ` + dueAt + ` ` + pendingInLane + andDue + ` limit ` + strconv.Itoa(MaxDue) + `),
candidates (lane, n, changed) as (
  select {unhex t.lane}, 2 * t.n + $7, 1 from {list $6 lane text} as t
  union all select lane, 2 * row_number() over (order by min(at), lane) + 1 - $7, 0 from due group by lane),
firsts (lane, n, changed, id) as materialized (
  select l.lane, l.n, l.changed, (` + laneRows + ` and q.lane {is-lane l.lane} order by q.lane, q.id limit 1)
  from (select lane, min(n) as n, max(changed) as changed from candidates group by lane) as l),
heads (lane, n, changed, id, can_run, leased) as materialized (
  select f.lane, f.n, f.changed, p.id, ` + canRun + `, not ` + NotLeased + ` from firsts as f {join-parked p.id = f.id}),
changed_or_due (lane, n, id, can_run, place) as (
  select * from (select lane, n, id, can_run, 1 from heads where can_run = 1 order by n limit $2) as h
  union all
  select c.lane, c.n, p.id, ` + canRun + `, c.place + 1 from changed_or_due as c
  {join-parked p.id = ` + nextInLane + `}
  where c.can_run = 1 and c.place < $2)`

// withWalk visits the lanes that match inRange in order, if needed is true. It leaves a lane at the
// first row that cannot run. Each step is an index lookup, so the length of a lane does not matter.
func withWalk(needed, inRange string) string {
	return `walk (id, lane, can_run, found, step) as (
  select p.id, p.lane, ` + canRun + `, ` + canRun + `, 1 from @inbox_parked as p
  where ` + needed + ` and p.id = (` + laneRows + ` and ` + inRange + ` order by q.lane, q.id limit 1)
  union all
  select p.id, p.lane, ` + canRun + `, c.found + ` + canRun + `, c.step + 1 from walk as c
  {join-parked p.id = coalesce(
    case when c.can_run = 1 then ` + nextInLane + ` end,
    (` + laneRows + ` and q.lane > c.lane and ` + inRange + ` order by q.lane, q.id limit 1))}
  where c.found < $2 and c.step < $4)`
}

const selectWalk = `select case can_run when 1 then '` + kindWalk + `' else '` + kindWalkStop + `' end, id, lane, step, ` + noWait + ` from walk`

// walkNeeded is true if withChangedOrDue may miss a lane: rows are waiting, or more are due than it reads.
var walkNeeded = `((select count(*) from due) >= ` + strconv.Itoa(MaxDue) + ` or ` + someLaneWaits + `)`

// findWithoutLane takes only $1 and $2.
const findWithoutLane = selectNext + `
union all select '` + kindNoLane + `', id, {empty}, row_number() over (order by at, id), ` + noWait + `
  from (select p.id, ` + dueAt + ` as at ` + pendingNoLane + andDue + ` {limit $2}) as a
order by kind, n`

// findOrdered keeps the order of lanes. Its walk covers the lanes after $3.
var findOrdered = `with recursive ` + withChangedOrDue + `,
` + withWalk(walkNeeded, `q.lane > $3`) + `
select '` + kindChangedOrDue + `' as kind, id, lane, row_number() over (order by place, n) as n, ` + noWait + `
  from (select id, lane, n, place from changed_or_due where can_run = 1 limit $2) as b
union all select '` + kindBusy + `', 0, lane, n, ` + noWait + ` from heads where changed = 1 and (can_run = 1 or leased)
union all ` + selectWalk + `
order by kind, n`

// findWrapped continues a walk that reached the last lane. It covers the lanes up to $3, and takes
// only $1 to $5.
var findWrapped = `with recursive ` + withWalk(`true`, `q.lane <= $3`) + `
` + selectWalk + ` order by step`

// dueRows is the result of a search.
type dueRows struct {
	DueFound
	next     time.Duration // until the next retry is due; negative if there is none
	hasLanes bool          // a lane may have a row to lease
}

// findDue returns up to one row more than r.Limit of each kind, which shows whether rows are left.
func (s *Store) findDue(ctx context.Context, read Runner, r *driver.LeaseRequest, q *DueQuery) (dueRows, error) {
	limit := r.Limit + 1
	if !r.Order.Keep {
		found, err := search(ctx, read, statement(findUnordered, r.Consumer, limit, limit+1))
		found.Walk.Ended = true
		return found, err
	}
	d := s.db.Dialect()
	withoutLane := statement(findWithoutLane, r.Consumer, limit)
	if d.Pipelined {
		return findInLanes(ctx, read, r, q, withoutLane)
	}
	found, err := search(ctx, read, withoutLane)
	found.Walk.Ended = true
	readsLanes := found.hasLanes || len(q.Changed) > 0
	if err != nil || !readsLanes {
		return found, err
	}
	var all dueRows
	if d.FindInLanes != nil {
		all.DueFound, err = d.FindInLanes(ctx, read, r, q)
	} else {
		all, err = findInLanes(ctx, read, r, q)
	}
	all.NoLane = found.NoLane
	all.next = found.next
	return all, err
}

// findInLanes runs the recursive queries, and sends others with the first. It keeps their plans, because planning
// takes longer than running them.
func findInLanes(ctx context.Context, read Runner, r *driver.LeaseRequest, q *DueQuery, others ...Statement) (dueRows, error) {
	run := func(ctx context.Context, queries ...Statement) error {
		return read(ctx, append([]Statement{statement(`{keep-plan}`).named(SetPlanner)}, queries...)...)
	}
	limit := r.Limit + 1
	changed := List(q.Changed, func(lane []byte) []any { return []any{hex.EncodeToString(lane)} })
	after := NotNull(q.After)
	dueFirst := 0
	if q.DueFirst {
		dueFirst = 1
	}
	found, err := search(ctx, run, append(others, statement(findOrdered, r.Consumer, limit, after, q.Steps, r.Order.BlockedByDead, changed, dueFirst))...)
	found.Walk.Ended = found.Walk.Steps < q.Steps && len(found.Walk.Rows) < limit
	rest := q.Rest(&found.DueFound)
	if err != nil || rest == nil {
		return found, err
	}
	limit -= len(found.Walk.Rows)
	more, err := search(ctx, run, statement(findWrapped, r.Consumer, limit, after, rest.Steps, r.Order.BlockedByDead))
	more.Walk.Ended = more.Walk.Steps < rest.Steps && len(more.Walk.Rows) < limit
	found.Walk.Join(&more.Walk)
	return found, err
}

// search runs some of the queries and sorts their rows by kind.
func search(ctx context.Context, run Runner, queries ...Statement) (found dueRows, err error) {
	type result struct {
		DueRow
		kind string
		n    int
		wait time.Duration
	}
	results := make([][]result, len(queries))
	for i, st := range queries {
		queries[i] = collect(st, &results[i], func(r *result) []any { return []any{&r.kind, &r.ID, &r.Lane, &r.n, (*waitColumn)(&r.wait)} })
	}
	err = run(ctx, queries...)
	for _, r := range slices.Concat(results...) {
		switch r.kind {
		case kindNext:
			found.next = r.wait
			found.hasLanes = r.ID == 1
		case kindNoLane:
			found.NoLane = append(found.NoLane, r.ID)
		case kindChangedOrDue:
			found.ChangedOrDue = append(found.ChangedOrDue, r.DueRow)
		case kindBusy:
			found.Busy = append(found.Busy, r.Lane)
		case kindWalk:
			found.Walk.Rows = append(found.Walk.Rows, r.DueRow)
		}
		if (r.kind == kindWalk || r.kind == kindWalkStop) && r.n > found.Walk.Steps {
			found.Walk.Steps = r.n
			found.Walk.Last = r.Lane
		}
	}
	return found, err
}
