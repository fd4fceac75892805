package inboxpgx

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// replayAfter is the number of consecutive batches of only replays after which the store reads the
// next batch's rows before it claims them.
const replayAfter = 2

// replays detects consumers that get only replays, as after a rewind.
type replays struct {
	after   int32    // replayAfter
	streaks sync.Map // consumer -> *atomic.Int32: batches of replays in a row, up to after
}

// streak returns the counter of the claims' consumer.
func (r *replays) streak(claims []driver.Claim) *atomic.Int32 {
	if len(claims) == 0 {
		return new(atomic.Int32)
	}
	n, _ := r.streaks.LoadOrStore(claims[0].Consumer, new(atomic.Int32))
	return n.(*atomic.Int32)
}

// note records whether a batch held only replays.
func (r *replays) note(claims []driver.Claim, replay bool) {
	n := r.streak(claims)
	switch {
	case !replay:
		n.Store(0)
	case n.Load() < r.after:
		n.Add(1)
	}
}

// replayed reads the rows of a batch that is expected to hold only replays. It takes one round trip,
// and no transaction or lock. A row that is done and unexpired proves a replay, whatever happens to it later.
//
// It returns nil if the store has to claim after all: an entry is no replay, a message comes from the
// parked table, or COMMIT must wait for a standby. After an error it also returns nil, and the claim
// reports the error.
func (s *Store) replayed(ctx context.Context, conn *pgx.Conn, set *claimSet, o driver.BeginOptions, deadline time.Time) *begin {
	if len(set.fromParked) > 0 || s.replays.streak(set.claims).Load() < s.replays.after {
		return nil
	}
	g := s.newBegin(conn, set, o, deadline)
	g.rolledBack = true
	if !g.replays(ctx) {
		s.replays.note(set.claims, false)
		undo(ctx, conn)
		return nil
	}
	return g
}

// replays reads the rows and reports whether all are replays.
func (g *begin) replays(ctx context.Context) bool {
	q := &roundTrip{}
	plan := "force_generic_plan"
	if g.store.Sharded() {
		plan = "auto" // Citus needs the tenants to plan.
	}
	q.Queue(sqlPrepareRead, waitSetting(time.Until(g.deadline)), plan)
	switch {
	case !g.options.Brief:
		g.queueStored(q, g.set.order)
	case len(g.set.order) == 1:
		g.store.queue(q, sqlReplayedOne, g.set.keys[0].Args()...)
	default:
		g.store.queue(q, sqlReplayed, g.set.keyArgs(g.set.order)...)
	}
	r := q.send(ctx, g.conn)
	defer r.skip()
	var ignored string
	var waits bool
	r.row(&ignored, &ignored, &ignored, &ignored, &ignored, &ignored, &waits)
	if g.options.Brief {
		g.readReplayed(r)
	} else {
		for i, row := range g.readStored(r, g.set.order) {
			if !row.Expired && row.Status == driver.StatusDone {
				g.replay(i, &row.Record)
			}
		}
	}
	if r.close() != nil || waits {
		return false
	}
	for i := range g.entries {
		if g.entries[i].Outcome != driver.Replay {
			return false
		}
	}
	return true
}

// readReplayed reads the result of sqlReplayed: the rows that are done and unexpired.
func (g *begin) readReplayed(r *reader) {
	records := make([]driver.Record, len(g.entries))
	var n int
	var fingerprint []byte
	var at time.Time
	var source pgtype.DriverBytes
	var position pgtype.Int8
	r.rows(func() {
		i := g.set.order[n-1]
		c, x := &g.set.claims[i], &records[i]
		x.Key, x.Status, x.Fingerprint, x.ProcessedAt = c.Key, driver.StatusDone, fingerprint, at.UTC()
		x.Position = broker.Position{Offset: position.Int64, Known: position.Valid}
		if x.Source = c.Source; c.Source != string(source) { // Nearly always it is the same.
			x.Source = string(source)
		}
		g.replay(i, x)
	}, &n, &fingerprint, &at, &source, &position)
}

// replay makes entry i a Replay, unless the fingerprints differ.
func (g *begin) replay(i int, stored *driver.Record) {
	if !sqlstore.Conflicts(g.set.claims[i].Fingerprint, stored.Fingerprint) {
		g.entries[i] = driver.Entry{Outcome: driver.Replay, Stored: stored}
	}
}
