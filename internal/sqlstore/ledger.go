package sqlstore

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// Ledger tracks the state of a driver.Batch for inboxpgx and inboxsql. A batch is one transaction, with an entry for
// each key that it has tried to claim. The Ledger knows which entry's handler is running, which keys are kept (COMMIT
// will store them), and which messages were parked. It rejects the calls that the batch's contract forbids, and its
// Plan says what the store must write before COMMIT.
//
// A Ledger sends no statement. For each method of the batch, the store first asks a Check method, then does its own work, and
// then records the result. Only the goroutine that uses the batch may call a Ledger, so Batch.Abort must not.
type Ledger struct {
	entries  []driver.Entry
	accounts []account // by entry
	order    []int     // the entries in the order of their keys, in which all transactions lock rows

	running int   // the entry whose handler has the transaction, or noRun
	broken  error // why the batch cannot commit

	notes   keyNotes        // what Skipped and HandledWith store with the keys
	writes  []Statement     // what RanJob and TookBack store
	untried []driver.Parked // new parked rows that are written with the commit, see ParkAtCommit
	waiting []lane          // the lanes in which a message was parked behind an earlier one

	// A key under a lease is claimed by one transaction, and finished by a later one. See driver.Leaser.
	newLease []Statement // stores the lease that this transaction has acquired
	resumed  *Resumed    // the lease under which this transaction runs
	givesUp  bool        // the message was not handled, so the resumed lease ends
}

// account is what has become of one claim.
type account struct {
	claim  *driver.Claim
	result []byte
	kept   bool // COMMIT stores the key
	parked bool // the message's parked row was written
}

type lane struct{ consumer, name string }

const noRun = -1

// NewLedger returns the Ledger of a batch with these entries, which the store may still complete. order lists their indexes in
// the order of the keys, and claimOf returns the claim of the entry order[n].
func NewLedger(entries []driver.Entry, order []int, claimOf func(n int) *driver.Claim) Ledger {
	accounts := make([]account, len(entries))
	for n, i := range order {
		accounts[i].claim = claimOf(n)
	}
	return Ledger{entries: entries, accounts: accounts, order: order, running: noRun}
}

// Resume says that the batch's only key runs under a lease from an earlier transaction.
func (l *Ledger) Resume(r *Resumed) { l.resumed = r }

// Resumed returns the argument of Resume, or nil.
func (l *Ledger) Resumed() *Resumed { return l.resumed }

// Claim returns the claim of entry i, which must exist.
func (l *Ledger) Claim(i int) *driver.Claim { return l.accounts[i].claim }

// IsKept reports whether COMMIT would store the key of entry i.
func (l *Ledger) IsKept(i int) bool { return l.accounts[i].kept }

// IsRunning reports whether the handler of entry i has the transaction.
func (l *Ledger) IsRunning(i int) bool { return i != noRun && l.running == i }

// CheckIdle returns an error if the batch is unusable, or while a handler has the transaction. It precedes Batch.Commit.
func (l *Ledger) CheckIdle() error {
	switch {
	case l.broken != nil:
		return fmt.Errorf("the batch is unusable: %w", l.broken)
	case l.running != noRun:
		return fmt.Errorf("the run of entry %d has not been finished", l.running)
	}
	return nil
}

// CheckEntry returns an error if entry i does not exist, or if CheckIdle does. It precedes Batch.Reopen.
func (l *Ledger) CheckEntry(i int) error {
	if i < 0 || i >= len(l.entries) {
		return fmt.Errorf("there is no entry %d, the batch has %d", i, len(l.entries))
	}
	return l.CheckIdle()
}

// CheckStart precedes Batch.Start. It makes the checks of CheckEntry, and also requires that the batch has claimed the
// entry's key. Without the claim, a handler could repeat the writes of an earlier delivery.
func (l *Ledger) CheckStart(i int) error {
	if err := l.CheckEntry(i); err != nil {
		return err
	}
	if e := &l.entries[i]; !e.Claimed() {
		return fmt.Errorf("entry %d: its outcome is %q, it is not claimed", i, e.Outcome)
	}
	return nil
}

// CheckFinish precedes Batch.Finish. It accepts the running entry, and an entry that CheckStart accepts. A bulk handler
// finishes entries that it has not started.
func (l *Ledger) CheckFinish(i int) error {
	if l.broken == nil && l.IsRunning(i) {
		return nil
	}
	return l.CheckStart(i)
}

// CheckPark checks the arguments of Batch.Park. A negative i is for a message without a claim.
func (l *Ledger) CheckPark(i int, p *driver.Parked) error {
	switch {
	case p.Message == nil:
		return errors.New("field Message must not be nil")
	case i < 0:
		return l.CheckIdle()
	}
	return l.CheckEntry(i)
}

// Fail makes the batch unusable, and returns err.
func (l *Ledger) Fail(err error) error {
	l.broken = err
	return err
}

// StartRun records that the handler of entry i has the transaction.
func (l *Ledger) StartRun(i int) { l.running = i }

// EndRun records that the handler has returned the transaction.
func (l *Ledger) EndRun() { l.running = noRun }

// Keep makes COMMIT store the key of entry i, with a copy of result unless that is nil.
func (l *Ledger) Keep(i int, result []byte) {
	l.accounts[i].kept = true
	l.accounts[i].result = bytes.Clone(result)
}

// Skipped implements driver.BatchNotes.Skipped.
func (l *Ledger) Skipped(i int, reason string) { l.notes.skipped(ClaimKey(l.Claim(i)), reason) }

// HandledWith implements driver.BatchNotes.HandledWith.
func (l *Ledger) HandledWith(i int, names string) { l.notes.handledWith(ClaimKey(l.Claim(i)), names) }

// ContinuedWith implements driver.BatchNotes.ContinuedWith.
func (l *Ledger) ContinuedWith(i int, names string) {
	l.notes.continuedWith(ClaimKey(l.Claim(i)), names)
}

// TookBack implements driver.BatchNotes.TookBack.
func (l *Ledger) TookBack(i int, rerun *driver.Rerun) {
	l.writes = append(l.writes, storeRerun(ClaimKey(l.Claim(i)), rerun))
}

// RanJob implements driver.BatchNotes.RanJob.
func (l *Ledger) RanJob(i int, m *broker.Message) {
	l.writes = append(l.writes, keepJob(l.Claim(i), m, len(l.writes)))
}

// ParkAtCommit records that the message of entry i is parked, but leaves the insert of its row until the commit, when
// Plan.Untried lists it. p must be a new row for a message that has not run, see IsUntried.
func (l *Ledger) ParkAtCommit(i int, p *driver.Parked) {
	l.untried = append(l.untried, *p)
	l.release(i, p)
	l.noteRow(i, p)
}

// Parked records that the store has sent the statement of Park(p) for entry i, and how many rows that has changed. If p
// updates a leased row and no row has changed, the lease is lost, and Parked returns driver.ErrNotFound. The entry's
// claim is released in either case, unless p.KeepsClaim is set.
func (l *Ledger) Parked(i int, p *driver.Parked, changedRows int) error {
	l.release(i, p)
	if p.Lease.ID != 0 && changedRows == 0 {
		return fmt.Errorf("the lease of parked message %d is over: %w", p.Lease.ID, driver.ErrNotFound)
	}
	l.noteRow(i, p)
	return nil
}

// release makes COMMIT release the claim of a message that is parked instead of handled. A key that runs under a lease
// then gives that lease up. release does nothing for a message without a claim (i is negative), or if p.KeepsClaim is
// set.
func (l *Ledger) release(i int, p *driver.Parked) {
	if i >= 0 && !p.KeepsClaim {
		l.accounts[i].kept = false
		l.givesUp = l.resumed != nil
	}
}

// noteRow records that the transaction has the parked row p. If p is a new row that waits in its lane, noteRow also
// remembers that lane for Committed.
func (l *Ledger) noteRow(i int, p *driver.Parked) {
	if i >= 0 {
		l.accounts[i].parked = true
	}
	if p.State == driver.ParkedWaiting && p.Lease.ID == 0 {
		l.waiting = append(l.waiting, lane{p.Consumer, p.Lane})
	}
}

// Committed must be called after a successful COMMIT. It makes the next poll for due parked messages check the lanes in
// which messages were parked as waiting, because a lane's earlier rows may have finished before the new row became
// visible.
func (l *Ledger) Committed(turns *Turns) {
	for _, w := range l.waiting {
		turns.MarkChanged(w.consumer, column.Lane(w.name))
	}
}
