package outbox_test

import (
	"bytes"
	"database/sql"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/mysqltest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/outbox"
)

// Together the messages exceed MariaDB's max_allowed_packet. Interpolation doubles each NUL.
func TestMySQLAddOfManyLargeMessages(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for params, size := range map[string]int{"interpolateParams=false": 600_000, "interpolateParams=true": 300_000} {
		t.Run(params, func(t *testing.T) {
			t.Parallel()
			r := sqlRig(t, mysqltest.Open(t, mysqltest.Empty(t, testenv.Server(t, mysqltest.MariaDB))+"?"+params))
			b := r.newBox(nil)
			large := outbox.Message{Destination: "orders", Body: bytes.Repeat([]byte{0}, size)}
			messages := slices.Repeat([]outbox.Message{large}, 32)
			for i := range messages {
				messages[i].ID = fmt.Sprint(i)
			}
			b.add(messages...)
			tx := b.begin()
			for _, m := range messages {
				_, err := tx.schedule(t.Context(), time.Unix(1, 0), m)
				noError(t, err)
			}
			noError(t, tx.commit())
			for range messages {
				_, err := r.store.(driver.ScheduleQueue).MoveScheduled(t.Context(), "orders", len(messages))
				noError(t, err)
			}
			sameID := func(row driver.OutboxRecord, m outbox.Message) bool { return row.Message.ID == m.ID }
			if rows := r.rows(); !slices.EqualFunc(rows, slices.Repeat(messages, 2), sameID) {
				t.Errorf("rows %+v", rows)
			}
		})
	}
}

// At REPEATABLE READ the first plain read takes the snapshot. It has to be the caller's.
func TestMySQLLeavesTheSnapshotToTheCaller(t *testing.T) {
	t.Parallel()
	mysqltest.Each(t, func(t *testing.T, server string) {
		ctx := t.Context()
		db := mysqltest.Open(t, mysqltest.Empty(t, server))
		r := sqlIDRig(t, db)
		mysqltest.Exec(t, db, "create table bookings (room integer primary key)")
		for room, level := range []sql.IsolationLevel{sql.LevelRepeatableRead, sql.LevelSerializable} {
			transact := func(do func(tx *sql.Tx)) {
				tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: level})
				noError(t, err)
				do(tx)
				noError(t, tx.Commit())
			}
			schedule := func(tx *sql.Tx) {
				_, err := r.box.Schedule(ctx, tx, tuesday, outbox.Message{Destination: "orders", ID: "reminder"})
				noError(t, err)
			}
			cancel := func(tx *sql.Tx) {
				if found, err := r.box.Cancel(ctx, tx, "", "reminder"); !found {
					t.Errorf("%v: Cancel found nothing: %v", level, err)
				}
			}
			readBooking := func(tx *sql.Tx) {
				noError(t, tx.QueryRowContext(ctx, "select room from bookings where room = ?", room).Scan(new(int)))
			}
			transact(func(tx *sql.Tx) {
				noError(t, r.addOne(ctx, tx, nil))
				schedule(tx)
				cancel(tx)
				_, err := db.ExecContext(ctx, "insert into bookings values (?)", room)
				noError(t, err)
				readBooking(tx)
			})
			transact(func(tx *sql.Tx) {
				readBooking(tx)
				transact(schedule) // It commits after the snapshot.
				cancel(tx)
			})
		}
	})
}

// MySQL has no transactional DDL, so migration 11 may find its column.
func TestMySQLRepeatsTheIdentityMigration(t *testing.T) {
	t.Parallel()
	mysqltest.Each(t, func(t *testing.T, server string) {
		db := mysqltest.Open(t, mysqltest.Empty(t, server))
		first := sqlIDRig(t, db).answer()
		mysqltest.Exec(t, db, "update inbox_schema set version = 7, applied = 10")
		if got := sqlIDRig(t, db).answer(); got != first {
			t.Errorf("after a repeat the id is %s, want %s", got, first)
		}

		mysqltest.Exec(t, db, "delete from inbox_schema", "delete from inbox_consumers") // as in a dump without rows
		r := sqlIDRig(t, db)
		own := r.answer()
		r.configure(&outbox.Config{Identity: "legacy"})
		if own == first || own == r.answer() {
			t.Errorf("a schema without rows shares the id %s", own)
		}
	})
}
