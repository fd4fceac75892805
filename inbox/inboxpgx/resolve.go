package inboxpgx

import (
	"context"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// resolveAll completes the entries after the first round trip. New keys need no further one.
func (g *begin) resolveAll(ctx context.Context) (restart, error) {
	switch {
	case g.set.resumed != nil && !g.entries[0].Claimed():
		return noRestart, driver.ErrLeaseLost
	case g.set.resumed != nil:
		return noRestart, nil
	case (g.level == "repeatable read" || g.level == "serializable") && !g.fixedSnapshot && !g.options.IgnoreParked:
		g.store.fixedSnapshot.Store(true)
		return needsProbes, nil
	case g.single:
		if err := g.resolveSingle(ctx); err != nil {
			return noRestart, err
		}
	}
	var open []int
	for i := range g.entries {
		if !g.entries[i].Claimed() && !g.entries[i].Gone {
			open = append(open, i)
		}
	}
	if len(open) > 0 && len(open) == len(g.entries) && len(g.parked) == 0 && len(g.set.fromParked) == 0 && !g.keepOpen && !g.replicated {
		return g.resolveDuplicates(ctx, open)
	}
	for round := 0; len(open) > 0 || len(g.parked) > 0; round++ {
		if round == sqlstore.MaxRounds {
			return rowsChanging, nil
		}
		var err error
		if open, err = g.resolve(ctx, open); err != nil {
			return noRestart, err
		}
	}
	g.hold()
	return noRestart, nil
}

// resolveDuplicates reads the rows of a batch that claimed no key, and rolls back in the same round
// trip. Usually all keys are done, so there is nothing to commit.
func (g *begin) resolveDuplicates(ctx context.Context, open []int) (restart, error) {
	q := &roundTrip{}
	g.queueStored(q, open)
	q.Queue(sqlRollback)
	r := q.send(ctx, g.conn)
	defer r.skip()
	found := g.readStored(r, open)
	r.exec()
	if err := r.close(); err != nil {
		return noRestart, err
	}
	for _, i := range open {
		row := found[i]
		if row == nil || row.Expired || row.Status != driver.StatusDone {
			return notAllDone, nil
		}
		g.entries[i] = row.Entry(&g.set.claims[i])
	}
	g.rolledBack = true
	return noRestart, nil
}

// queueStored queues the read of the rows of some keys.
func (g *begin) queueStored(q *roundTrip, of []int) {
	if len(of) == 1 {
		g.store.queue(q, sqlStoredOne, g.set.keys[of[0]].Args()...)
		return
	}
	g.store.queue(q, sqlStored, g.set.keyArgs(of)...)
}

// readStored reads the rows of some keys, by index.
func (g *begin) readStored(r *reader, of []int) map[int]*sqlstore.Row {
	found := make(map[int]*sqlstore.Row, len(of))
	var row sqlstore.Row
	var n int
	r.rows(func() {
		i := of[n-1]
		row.MessageKey = g.set.claims[i].MessageKey
		found[i] = new(row)
	}, row.Dest(&n)...)
	return found
}

// resolve decides the outcome of the keys that were not claimed (open), and of those with a parked
// row. It returns the keys that need another round.
func (g *begin) resolve(ctx context.Context, open []int) ([]int, error) {
	claimedParked := map[int64]int{}
	for i, p := range g.parked {
		if g.entries[i].Claimed() {
			claimedParked[p.id] = i
		}
	}
	var found map[int]*sqlstore.Row
	err := g.send(ctx, func(q *roundTrip) {
		if len(open) > 0 {
			g.queueStored(q, open)
		}
		g.queueDuplicates(q, claimedParked)
	}, func(r *reader) {
		if len(open) > 0 {
			found = g.readStored(r, open)
		}
		g.readDuplicates(r, claimedParked)
	})
	if err != nil {
		return nil, err
	}
	var again, expired []int
	conflicts := map[int64]int{}
	for _, i := range open {
		row := found[i]
		switch {
		case row == nil:
			again = append(again, i)
		case row.Expired:
			again, expired = append(again, i), append(expired, i)
		case g.isAbandoned(i, row):
			taken, err := g.takeOver(ctx, i)
			if err != nil {
				return nil, err
			}
			if !taken {
				again = append(again, i)
			}
		default:
			if err := g.decide(i, row, conflicts); err != nil {
				return nil, err
			}
		}
	}
	return g.claimAgain(ctx, again, expired, conflicts)
}

// decide gives an entry the outcome of a stored row.
func (g *begin) decide(i int, row *sqlstore.Row, conflicts map[int64]int) error {
	if row.Status != driver.StatusDone && (!g.set.forLease || row.LeaseLeft > 0) {
		return row.LeasedError()
	}
	g.entries[i] = row.Entry(&g.set.claims[i])
	if g.entries[i].Outcome == driver.Replay {
		delete(g.parked, i)
	} else if p, ok := g.parked[i]; ok {
		conflicts[p.id] = i
	}
	return nil
}

// claimAgain deletes expired rows and claims their keys again. It also counts the conflicts that are
// parked. It returns the keys that it could not claim.
func (g *begin) claimAgain(ctx context.Context, again, expired []int, conflicts map[int64]int) ([]int, error) {
	if len(again) == 0 && len(conflicts) == 0 {
		return nil, nil
	}
	g.set.sort(again)
	g.set.sort(expired)
	for _, i := range again {
		delete(g.parked, i) // queueClaims reads it again.
	}
	var sent sentClaims
	err := g.send(ctx, func(q *roundTrip) {
		g.queueDuplicates(q, conflicts)
		if len(expired) > 0 {
			g.store.queue(q, sqlDeleteExpired, g.set.keyArgs(expired)...)
		}
		sent = g.queueClaims(q, again, nil)
	}, func(r *reader) {
		g.readDuplicates(r, conflicts)
		g.readReplaced(r, expired)
		g.readClaims(r, sent)
	})
	if err != nil {
		return nil, err
	}
	var open []int
	for _, i := range again {
		if !g.entries[i].Claimed() {
			open = append(open, i)
		}
	}
	return open, nil
}

// queueDuplicates counts a duplicate for each parked row. rows maps their ids to claims.
func (g *begin) queueDuplicates(q *roundTrip, rows map[int64]int) {
	if len(rows) == 0 {
		return
	}
	ids := make([]int64, 0, len(rows))
	for id := range rows {
		ids = append(ids, id)
	}
	g.store.queue(q, sqlCountDuplicates, ids)
}

// readDuplicates sets the outcome of the parked duplicates. If a row is gone, its entry stays unchanged.
func (g *begin) readDuplicates(r *reader, rows map[int64]int) {
	if len(rows) == 0 {
		return
	}
	var p parkedRow
	r.rows(func() { g.entries[rows[p.id]] = driver.Entry{Outcome: sqlstore.ParkedOutcome(p.state)} }, &p.id, &p.state)
	for _, i := range rows {
		delete(g.parked, i)
	}
}

// send is a further round trip of the claim. It runs outside of the savepoint, with the lock timeout.
func (g *begin) send(ctx context.Context, queue func(q *roundTrip), read func(r *reader)) error {
	q := &roundTrip{}
	if !g.single {
		q.Queue(sqlRelease)
	}
	g.queueTimeouts(q)
	queue(q)
	q.Queue(sqlEndClaim)
	if !g.single {
		q.Queue(sqlSavepoint)
	}
	r := q.send(ctx, g.conn)
	defer r.skip()
	if !g.single {
		r.exec()
	}
	r.exec()
	read(r)
	return r.close()
}
