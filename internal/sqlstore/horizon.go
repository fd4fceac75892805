package sqlstore

import (
	"cmp"
	"context"
	"slices"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/partitions"
)

// A horizon records up to where the purge has deleted keys. It is the highest position and event time among the keys
// that the purge has deleted for one source partition. A message at or behind the horizon may have run before, although
// its key is gone. So the horizon keeps such a message from running again unnoticed.
//
// Each consumer also has a horizon of its own, with an empty source. It applies to messages without a source, and to
// partitions that have no horizon yet.
//
// A claim must read the key's row first and the horizon second, in separate statements. In the other order, a purge
// between the two reads would leave the claim with the old horizon and without the row.
//
// An expired row that still exists serves as the horizon for its own key, so a slow purge changes no outcome. A claim
// replaces such a row. If that claim is released, the store restores the row. If the claim is kept, the store raises
// the horizon, unless the new row stands in for the old one: see standin.go.
//
// A horizon cannot tell a purged message from one that stayed unacked for longer than the retention while later
// messages ran. So by default the consumer keeps a message that is behind the horizon as a dead letter.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md.

// SelectHorizons begins a query for QueryHorizons.
const SelectHorizons = `select h.source, h.position, h.event_time, h.consumer, h.updated_at from @inbox_horizons as h`

func horizonDest(h *driver.Horizon) []any {
	return HorizonDest(h, &h.Consumer, (*column.Time)(&h.UpdatedAt))
}

// HorizonDest returns the arguments of Scan for a source, a position and an event time, followed by more.
func HorizonDest(h *driver.Horizon, more ...any) []any {
	return append([]any{&h.Source, (*PositionColumn)(&h.Position), (*column.Time)(&h.EventTime)}, more...)
}

// Horizons implements [driver.Purger].
func (s *Store) Horizons(ctx context.Context, consumer string) ([]driver.Horizon, error) {
	return call(ctx, s, ofConsumer("horizons", consumer), func(ctx context.Context) ([]driver.Horizon, error) {
		return Query(ctx, s.db.Read, statement(SelectHorizons+` where h.consumer = $1 or $1 = '' order by h.consumer, h.source`, consumer), horizonDest)
	})
}

// HorizonSet holds horizons by partition. The consumer's own horizon has an empty Source.
type HorizonSet map[partitions.Partition]*driver.Horizon

// ReadHorizons reads the horizons that apply to claims. It sends no query if no horizon can apply.
func ReadHorizons(ctx context.Context, run Runner, claims []*driver.Claim) (HorizonSet, error) {
	var wanted []partitions.Partition
	for _, c := range claims {
		if p, known := partitions.Of(c); known && !slices.Contains(wanted, p) {
			wanted = append(wanted, p, partitions.Partition{Consumer: p.Consumer})
		}
	}
	switch len(wanted) {
	case 0:
		return nil, nil
	case 2: // One partition and its consumer.
		return ReadHorizon(ctx, run, wanted[0])
	}
	return QueryHorizons(ctx, run,
		statement(SelectHorizons+` where (h.consumer, h.source) in (select t.consumer, t.source from `+partitionRows+`)`, partitionList(wanted)))
}

// HorizonReader returns the horizon of a partition, or the consumer's horizon if the partition has none.
type HorizonReader func(ctx context.Context, run Runner, p partitions.Partition) (HorizonSet, error)

// ReadHorizon is the HorizonReader that sends a plain query.
func ReadHorizon(ctx context.Context, run Runner, p partitions.Partition) (HorizonSet, error) {
	return QueryHorizons(ctx, run, statement(SelectHorizons+` where h.consumer = $1 and h.source in ($2, '')`, p.Consumer, p.Source))
}

// QueryHorizons returns the rows of a query with the columns of SelectHorizons.
func QueryHorizons(ctx context.Context, run Runner, st Statement) (HorizonSet, error) {
	found, err := Query(ctx, run, st, horizonDest)
	set := make(HorizonSet, len(found))
	for i, h := range found {
		set[partitions.Partition{Consumer: h.Consumer, Source: h.Source}] = &found[i]
	}
	return set, err
}

// NeedsHorizon reports whether the store has to compare the claim c with a horizon, in order to set e.Behind. e is the
// result of c. A claimed key always needs the comparison. A conflict needs it only if c.CheckHorizon asks for it, and
// the message has a position or an event time.
func NeedsHorizon(c *driver.Claim, e *driver.Entry) bool {
	if e.Outcome != driver.Conflict {
		return e.Claimed()
	}
	_, known := partitions.Of(c)
	return known && c.CheckHorizon
}

// SetBehind sets e.Behind if NeedsHorizon is true. e is the result of c. expired is the horizon of the expired row that
// c has replaced, or nil. For a conflict, SetBehind instead uses the horizon of any earlier rows that the stored row
// has replaced; see earlierRows.
func (set HorizonSet) SetBehind(e *driver.Entry, c *driver.Claim, expired *driver.Horizon) {
	if NeedsHorizon(c, e) {
		e.Behind = set.Behind(c, cmp.Or(expired, earlierRows(e.Stored)))
	}
}

// Behind returns the horizon that the message of c is behind, or nil; see driver.Entry.Behind. replaced is the horizon
// of the key's earlier rows, or nil. A partition without a horizon uses its consumer's horizon. The result is always
// nil if the message needs no comparison, see partitions.Of.
func (set HorizonSet) Behind(c *driver.Claim, replaced *driver.Horizon) *driver.Horizon {
	p, known := partitions.Of(c)
	if !known {
		return nil
	}
	for _, h := range [...]*driver.Horizon{replaced, cmp.Or(set[p], set[partitions.Partition{Consumer: p.Consumer}])} {
		if h != nil && h.MayHavePurged(p.Source, c) {
			return h
		}
	}
	return nil
}

// checkHorizon returns driver.Entry.Behind for a key that was claimed in the caller's transaction. It also records the
// replaced row, if any, and registers a new partition. It uses the caller's transaction for that, because the pool may
// have no second connection.
func checkHorizon(ctx context.Context, run Runner, read HorizonReader, c *driver.Claim, replaced *driver.Horizon) (*driver.Horizon, error) {
	p, known := partitions.Of(c)
	if !known {
		return nil, nil
	}
	set, err := read(ctx, run, p)
	if err != nil {
		return nil, err
	}
	var replacements Replacements
	replacements.Add(c, replaced)
	writes := replacements.Statements()
	if set[p] == nil && p.Source != "" { // The partition has no horizon yet.
		writes = append(writes, RegisterPartitions([]partitions.Partition{p}))
	}
	if len(writes) > 0 {
		err = run(ctx, writes...)
	}
	return set.Behind(c, replaced), err
}

const partitionRows = `{list $1 consumer text, source text} as t`

func partitionList(all []partitions.Partition) string {
	return List(all, func(p partitions.Partition) []any { return []any{p.Consumer, p.Source} })
}

// RegisterPartitions returns the statement that gives new partitions a horizon. A partition starts with its consumer's
// event time. Later purges of other partitions then do not affect it. The partitions must be sorted, so that all
// transactions lock the rows in the same order.
func RegisterPartitions(sorted []partitions.Partition) Statement {
	return statement(`insert into @inbox_horizons (consumer, source, event_time, updated_at)
select t.consumer, t.source, (select h.event_time from @inbox_horizons as h where h.consumer = t.consumer and h.source = ''), {now}
from `+partitionRows+`
where not exists (select 1 from @inbox_horizons as h where h.consumer = t.consumer and h.source = t.source)
order by t.n
on conflict (consumer, source) do nothing`, partitionList(sorted))
}

// HorizonOf returns the position and event time of an expired row as a horizon. It returns nil if r is nil.
func HorizonOf(r *driver.Record) *driver.Horizon {
	if r == nil {
		return nil
	}
	return &driver.Horizon{Consumer: r.Consumer, Source: r.Source, Position: r.Position, EventTime: r.EventTime}
}

// KeepHorizons returns the statements that raise the stored horizons to those in lost, which belong to rows that were
// deleted or replaced outside the purge. It returns nil if lost is empty.
func KeepHorizons(lost []driver.Horizon) []Statement {
	if len(lost) == 0 {
		return nil
	}
	return []Statement{raiseHorizons(lost)}
}

// raiseHorizons returns the statement that creates or raises horizons. It sorts them into lock order.
// It ignores event times in the future, which would make every new message look purged.
func raiseHorizons(horizons []driver.Horizon) Statement {
	slices.SortFunc(horizons, func(a, b driver.Horizon) int {
		return cmp.Or(cmp.Compare(a.Consumer, b.Consumer), cmp.Compare(a.Source, b.Source))
	})
	return statement(`insert into @inbox_horizons as h (consumer, source, position, event_time, updated_at)
select t.consumer, t.source, max(case when t.source <> '' then t.position end),
  max(case when {time t.event_time} <= {now} then {time t.event_time} end), {now}
from {list $1 consumer text, source text, position bigint, event_time bigint} as t
group by t.consumer, t.source order by min(t.n)
on conflict (consumer, source) do update set updated_at = excluded.updated_at,
  position = case when h.position is null or excluded.position > h.position then excluded.position else h.position end,
  event_time = case when h.event_time is null or excluded.event_time > h.event_time then excluded.event_time else h.event_time end`,
		List(horizons, func(h driver.Horizon) []any {
			return []any{h.Consumer, h.Source, Position(h.Position), Micros(h.EventTime)}
		}))
}

// repairHorizons corrects the horizons whose event time is in the future, which release 0.1.0 could write. It sets that
// time to one retention before the horizon's last update, because the purged keys were handled no later than that.
func repairHorizons(ctx context.Context, read, write Runner) error {
	repair := Change{Table: "inbox_horizons", As: "h", Where: `h.event_time > {now}`, Lock: "try-lock", Set: `event_time = {least h.updated_at, {start}}
  - {interval coalesce((select c.retention_us from @inbox_consumers as c where c.consumer = h.consumer), 0)}`}
	if found, err := Exists(ctx, read, repair.Rows()); err != nil || !found {
		return err
	}
	return write(ctx, repair.With())
}
