package sqlstore

import (
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/partitions"
)

// A claim that replaces an expired row has to keep that row's message from running again. Raising the horizon at each
// reuse of a key would make all such commits wait for one row. So the new row usually stands in for the old one: it makes the old
// message a conflict, and its own purge raises the horizon far enough.
//
// Whoever else deletes such a row has to raise the horizon, see HiddenHorizons. For that, its column token holds the old
// event time in microseconds, negated. The tokens of leases are positive. This is a stored format.

// keptStandIn is the token of row i while a claim replaces it, because a released claim restores the row.
const keptStandIn = `case when i.token < 0 then i.token end`

// Replacements collects the expired rows that the kept claims of a transaction have replaced.
type Replacements struct {
	// ForLease is true in Acquire. A leased row stands in for none, because giving it up deletes it.
	ForLease bool

	lost     []driver.Horizon
	standIns []Statement
}

// Add notes that c has replaced a row with this horizon, which may be nil.
func (r *Replacements) Add(c *driver.Claim, replaced *driver.Horizon) {
	hasPlace := replaced != nil && (replaced.Position.Known || !replaced.EventTime.IsZero())
	switch {
	case !hasPlace:
	case !r.ForLease && standsIn(c, replaced):
		args := ClaimKey(c).Args(-replaced.EventTime.UnixMicro())
		r.standIns = append(r.standIns, statement(`update @inbox as i set token = $4 where `+IsKey, args...))
	default:
		r.lost = append(r.lost, *replaced)
	}
}

// Statements returns the writes that record the replaced rows, if any.
func (r *Replacements) Statements() []Statement {
	return append(r.standIns, KeepHorizons(r.lost)...)
}

// HiddenHorizons returns a query that appends to lost what some rows of inbox stand in for. rows are the clauses
// from FROM on. Pass lost to KeepHorizons no later than the commit that deletes those rows.
func HiddenHorizons(lost *[]driver.Horizon, rows string, args ...any) Statement {
	query := `select s.consumer, s.source, min(s.token) from (select consumer, source, token ` + rows + `) as s
where s.token < 0 group by s.consumer, s.source`
	return statement(query, args...).Each(func(result Rows) error {
		var h driver.Horizon
		var token int64
		err := result.Scan(&h.Consumer, &h.Source, &token)
		h.EventTime = time.UnixMicro(-token)
		*lost = append(*lost, h)
		return err
	})
}

// standsIn reports whether the row of c stops the message of the replaced row until it is purged, and then raises
// the same horizon. An alias row of a key change does not stop it.
func standsIn(c *driver.Claim, replaced *driver.Horizon) bool {
	window := partitions.Retention(c)
	hasTimes := window > 0 && StorableTime(c.EventTime) && replaced.EventTime.UnixMicro() > 0
	if !hasTimes || Text(c.Source) != replaced.Source || column.IsAlias(c.Worker) {
		return false
	}
	// earlierRows needs half a window between the events. The rest is a margin, because the row's window is not exact.
	return c.EventTime.Sub(replaced.EventTime) >= window/3*2
}

// earlierRows returns a horizon for the rows that had the key before stored, and that raised no horizon because of standsIn.
// Their events are at least half a window older than that of stored. It returns nil if stored is nil or cannot stand in for a row.
func earlierRows(stored *driver.Record) *driver.Horizon {
	hasTimes := stored != nil && !stored.EventTime.IsZero() && !stored.ExpiresAt.IsZero()
	if !hasTimes || column.IsAlias(stored.Worker) {
		return nil
	}
	window := stored.ExpiresAt.Sub(stored.ProcessedAt)
	return &driver.Horizon{Consumer: stored.Consumer, Source: stored.Source, EventTime: stored.EventTime.Add(-window / 2)}
}
