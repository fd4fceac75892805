package moving_test

import (
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

func TestMoveAndBack(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	d := newDeployment(t)
	old := d.start(oldRelease)
	d.work(old)

	d.db.Migrate(t)
	moved := d.start(newRelease)
	d.work(moved, old, moved)
	d.audit("overlap", 0)

	d.killInTransaction(moved)
	moved = d.start(newRelease)
	d.work(moved, old)
	d.killInTransaction(old)
	d.work(moved)
	d.audit("kill -9 of each release", 0)

	d.stop(moved)
	d.rewind()
	moved = d.start(newRelease)
	d.work(moved)
	d.audit("replay", 0)

	// The rollback finds a message that is acked, and that only the new release can run.
	d.send(d.record("early", "unopened", 0))
	d.drain()
	old = d.start(oldRelease)
	d.work(old, moved)
	d.stop(moved)
	d.work(old)
	if parked := d.count("select count(*) from inbox_parked where message_key = 'early' and state = 'retry'"); parked != 1 {
		t.Fatalf("%d retries wait for the account, want 1", parked)
	}
	d.exec("insert into accounts (id) values ('unopened')")
	leftover := d.start(onlyParked)
	d.audit("rollback", 0)
	d.stop(leftover)

	d.stop(old)
	d.rewind()
	old = d.start(oldRelease)
	d.work(old)
	d.audit("replay on the old release", 0)

	moved = d.start(newRelease)
	d.work(moved, old)
	d.stop(old)
	d.work(moved)
	d.audit("forward again", 0)

	// A replay stands in for the time after which the old release's events cannot return: it gives them keys.
	d.stop(moved)
	d.rewind()
	moved = d.start(newRelease)
	d.drain()
	last := d.start(withoutTable)
	d.work(last, moved)
	d.stop(moved)
	d.exec("drop table handled_events")
	d.work(last)
	d.audit("without the old table", 0)
	d.stop(last)
}

// The control: the same replay doubles every event if the new release drops the old INSERT at once.
func TestReplayNeedsTheOldInsert(t *testing.T) {
	t.Parallel()
	const events = 40
	for r, doubled := range map[release]int{newRelease: 0, withoutTable: events} {
		t.Run(string(r), func(t *testing.T) {
			t.Parallel()
			d := newDeployment(t)
			old := d.start(oldRelease)
			for range events {
				d.sendNext()
			}
			d.drain()
			d.stop(old)
			d.db.Migrate(t)
			d.rewind()
			moved := d.start(r)
			d.audit("replay", doubled)
			d.stop(moved)
		})
	}
}
