package mysql

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/ackafter/ackafter/internal/sqlstore"
)

// firstInLane selects the first pending row q in the lane of row r that meets a condition. Without all columns of the
// index in ORDER BY, MySQL would sort the lane.
func firstInLane(condition string) string {
	return `(select q.id from @inbox_parked as q force index (inbox_parked_lanes) where q.consumer = r.consumer and q.lane_state = 1
  and q.lane = r.lane and ` + condition + ` order by q.consumer, q.lane_state, q.lane, q.id limit 1)`
}

func readIDs(ctx context.Context, run sqlstore.Runner, query string, args ...any) ([]int64, error) {
	return sqlstore.Query(ctx, run, statement(query, args...), func(id *int64) []any { return []any{id} })
}

// listedRows needs a condition and a lock appended.
const listedRows = ` from @inbox_parked as p force index (primary) where p.id {in-ids $1} and `

func wakeSuccessors(ctx context.Context, run sqlstore.Runner, st sqlstore.Statement) error {
	ids, err := readIDs(ctx, run, `select p.id`+listedRows+sqlstore.IsDiscardable+` {lock}`, st.Args...)
	if err == nil {
		ids, err = readIDs(ctx, run, `select coalesce(`+firstInLane(`q.id not {in-ids $1}`)+`, 0)
from (select distinct consumer, lane from @inbox_parked where id {in-ids $1} and lane <> {empty}) as r`, sqlstore.IDList(ids))
	}
	if err != nil {
		return err
	}
	return run(ctx, statement(`update @inbox_parked force index (primary) set next_attempt_at = {now} where id {in-ids $1} and state = 'waiting'`, sqlstore.IDList(ids)))
}

func leaseParked(ctx context.Context, run sqlstore.Runner, st sqlstore.Statement) error {
	const maxBytes = 3
	bytesLeft, _ := st.Args[maxBytes].(int64)
	var locked []int64
	err := run(ctx, statement(`select p.id, coalesce(length(p.body), 0)`+listedRows+sqlstore.IsReady+` order by p.id {try-lock}`, st.Args...).Each(func(rows sqlstore.Rows) error {
		var id, size int64
		err := rows.Scan(&id, &size)
		if bytesLeft > 0 {
			locked = append(locked, id)
		}
		bytesLeft -= size
		return err
	}))
	if err != nil {
		return err
	}
	var granted, firsts []int64
	open := map[string]bool{} // by lane: all its rows so far are granted
	for _, row := range decodeList(st.Args[0]) {
		id, _ := strconv.ParseInt(fmt.Sprint(row[0]), 10, 64)
		lane := fmt.Sprint(row[1])
		_, got := slices.BinarySearch(locked, id)
		wasOpen, seen := open[lane]
		open[lane] = got && (wasOpen || !seen || lane == "")
		if open[lane] {
			granted = append(granted, id)
		}
		if !seen {
			firsts = append(firsts, id)
		}
	}
	st.Args = append(slices.Clip(st.Args[:maxBytes]), sqlstore.IDList(granted), sqlstore.IDList(firsts))
	return returning(`update @inbox_parked as p force index (primary) set lease_until = {now} + $2, worker = $3, updated_at = {now},
  token = greatest(coalesce(p.token, 0) + 1, {now}), next_attempt_at = `+sqlstore.DueIfFirst(`p.id {in-ids $5}`, `{now} + $2`)+`
where p.id {in-ids $4}`, `from @inbox_parked where id {in-ids $4}`, false)(ctx, run, st)
}
