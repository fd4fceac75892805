package sqlstore

import (
	"cmp"
	"context"
	"slices"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/partitions"
)

// A horizon records how far the purge has deleted the keys of a partition, so that a message whose
// key is gone does not run again unnoticed.
//
// A claim must read the key's row first and the horizon second, in separate statements. In the
// other order, a purge between the two would hide both.
//
// An expired row that still exists is its own horizon, so a slow purge changes no outcome. If the
// claim that replaced the row is released, the store restores the row. If the claim is kept, the
// store raises the horizon, unless the new row stands in for the old one: see standin.go.
//
// A horizon cannot tell a purged message from one that stayed unacked for longer than the retention
// while later ones ran. So by default the consumer keeps such a message as a dead letter.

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

// ReadHorizons reads the horizons that apply to claims. It sends nothing if none can apply.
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

// HorizonReader returns the horizon of a partition, or that of its consumer if it has none.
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

// NeedsHorizon reports whether the store has to find Behind for e, the entry of c.
func NeedsHorizon(c *driver.Claim, e *driver.Entry) bool {
	if e.Outcome != driver.Conflict {
		return e.Claimed()
	}
	_, known := partitions.Of(c)
	return known && c.CheckHorizon
}

// SetBehind sets Behind in e, the entry of c, if it needs that. expired is the horizon of the row that c has replaced, or nil.
func (set HorizonSet) SetBehind(e *driver.Entry, c *driver.Claim, expired *driver.Horizon) {
	if NeedsHorizon(c, e) {
		e.Behind = set.Behind(c, cmp.Or(expired, earlierRows(e.Stored)))
	}
}

// Behind returns driver.Entry.Behind. replaced is the horizon of the key's earlier
// rows, or nil. A partition without a horizon uses its consumer's.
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

// checkHorizon returns driver.Entry.Behind for a key that was claimed in the caller's transaction.
// It also registers a new partition there, because the pool may have no second connection.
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
	if set[p] == nil && p.Source != "" {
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

// RegisterPartitions returns the statement that gives new partitions a horizon. A partition starts
// with its consumer's event time. Later purges of other partitions then do not affect it.
func RegisterPartitions(sorted []partitions.Partition) Statement {
	return statement(`insert into @inbox_horizons (consumer, source, event_time, updated_at)
select t.consumer, t.source, (select h.event_time from @inbox_horizons as h where h.consumer = t.consumer and h.source = ''), {now}
from `+partitionRows+`
where not exists (select 1 from @inbox_horizons as h where h.consumer = t.consumer and h.source = t.source)
order by t.n
on conflict (consumer, source) do nothing`, partitionList(sorted))
}

// HorizonOf returns an expired row as a horizon; nil for nil.
func HorizonOf(r *driver.Record) *driver.Horizon {
	if r == nil {
		return nil
	}
	return &driver.Horizon{Consumer: r.Consumer, Source: r.Source, Position: r.Position, EventTime: r.EventTime}
}

// KeepHorizons returns the statements that record the horizons of rows that are gone without a purge, if any.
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

// repairHorizons moves event times out of the future, where tables written by release 0.1.0 can have them.
// The keys that it purged were handled at least one retention before it recorded them.
func repairHorizons(ctx context.Context, read, write Runner) error {
	repair := Change{Table: "inbox_horizons", As: "h", Where: `h.event_time > {now}`, Lock: "try-lock", Set: `event_time = {least h.updated_at, {start}}
  - {interval coalesce((select c.retention_us from @inbox_consumers as c where c.consumer = h.consumer), 0)}`}
	if found, err := exists(ctx, read, repair.Rows()); err != nil || !found {
		return err
	}
	return write(ctx, repair.With())
}
