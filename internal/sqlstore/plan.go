package sqlstore

import "github.com/ackafter/ackafter/internal/driver"

// This file turns the outcomes of a batch into its last writes. The type Ledger is declared in ledger.go.

// Plan is what inboxpgx or inboxsql must write before the COMMIT of a batch. A batch has an entry for each key that it
// has tried to claim. An entry is kept if COMMIT should store its key, normally because its handler has succeeded.
//
// Some fields are statements, which suit every dialect. The others list entries by index, and each store has its own
// statements for them. Those lists are in the order of the keys. They are empty if the batch's key is leased, as for
// work that spans several transactions (see driver.Leaser).
type Plan struct {
	// Untried are the new parked rows that are not written yet, for Dialect.ParkUntried.
	Untried []driver.Parked
	// Overtakes mark the dead letters that the kept messages have overtaken, by running ahead of them in their lanes.
	Overtakes []Statement
	// Notes store further values with the kept keys, such as why a handler has skipped its message; see
	// driver.BatchNotes.
	Notes []Statement

	// Lease starts the lease of the batch's only key, or records a step under it, or finishes the key, or gives the lease up.
	Lease []Statement
	// StartsLease says that Lease starts the lease.
	StartsLease bool

	// NotKept are all entries that are not kept, including duplicates and others whose keys this batch has not inserted.
	// The store must delete only the keys that it has inserted, because any other row belongs to another transaction.
	NotKept []int
	// WithResult are the kept entries that have a result, and Results are those results.
	WithResult []int
	Results    [][]byte
	// Unparked are the kept entries whose messages may have a parked row that the claim has ignored. The store deletes such rows by key.
	Unparked []int
	// LeaveParked are the entries that come from a parked row, and are done with it. The store deletes those rows by id.
	LeaveParked []int
}

// Plan returns the writes that precede COMMIT. mayHaveIgnoredRows says that the claims have ignored the parked table (see
// driver.BeginOptions.IgnoreParked), and that the store cannot rule out a row there.
func (l *Ledger) Plan(mayHaveIgnoredRows bool) Plan {
	p := Plan{Untried: l.untried, Notes: append(l.notes.statements(), l.writes...), StartsLease: l.newLease != nil}
	for _, i := range l.order {
		if l.IsKept(i) {
			p.Overtakes = append(p.Overtakes, overtake(l.Claim(i), &l.entries[i])...)
		}
	}
	switch {
	case p.StartsLease:
		p.Lease = l.newLease
	case l.resumed == nil: // The usual case: no lease is involved.
		l.planKeys(&p, mayHaveIgnoredRows)
	case l.givesUp: // The batch runs under an earlier lease, and has parked its message.
		p.Lease = l.resumed.GiveUp()
	case l.IsKept(0): // The batch runs under an earlier lease, and its handler has succeeded.
		p.Lease = l.resumed.Succeed(l.accounts[0].result)
	}
	return p
}

// planKeys fills in the lists of entries.
func (l *Ledger) planKeys(p *Plan, mayHaveIgnoredRows bool) {
	for _, i := range l.order {
		a := &l.accounts[i]
		if l.leavesParked(i) {
			p.LeaveParked = append(p.LeaveParked, i)
		}
		if !a.kept {
			p.NotKept = append(p.NotKept, i)
			continue
		}
		if a.result != nil {
			p.WithResult = append(p.WithResult, i)
			p.Results = append(p.Results, a.result)
		}
		if mayHaveIgnoredRows {
			p.Unparked = append(p.Unparked, i)
		}
	}
}

// leavesParked reports whether entry i comes from a parked row that is no longer needed, because the message was
// handled or is a duplicate. An entry whose lease on that row is lost has neither outcome. The row also stays if this
// batch has parked the message again.
func (l *Ledger) leavesParked(i int) bool {
	a, e := &l.accounts[i], &l.entries[i]
	isDuplicate := (e.Outcome == driver.Replay || e.Outcome == driver.Conflict) && !e.Held // With Held, a repair's row still waits for its lane.
	return a.claim.Parked.ID != 0 && (a.kept || isDuplicate) && !a.parked
}
