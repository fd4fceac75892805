package differential_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/internal/sqlstate"
)

// habit is a handler that is correct in a plain transaction.
type habit struct {
	name    string
	on      func(d *target) bool // where it is correct; nil means everywhere
	handler handler
	want    rows
}

type handler = func(r *run) error

const (
	deposit       = "update rooms set balance = balance + 1 where id = :room"
	book          = "insert into bookings (room) values (:room)"
	countBookings = "select count(*) from bookings where room = :room"
	readBalance   = "select balance from rooms where id = :room"
	lockRoom      = readBalance + " for update"
	addGuest      = "insert into guests values (:room, null)"
)

var (
	bookedOnce   = rows{bookings: rooms}
	allDeposited = rows{balance: messages}
)

func statements(all ...string) handler { return func(r *run) error { return r.exec(all...) } }

// inOrder runs handlers until one fails.
func inOrder(parts ...handler) handler {
	return func(r *run) error {
		for _, part := range parts {
			if err := part(r); err != nil {
				return err
			}
		}
		return nil
	}
}

func bookIfFree(count string) handler {
	return func(r *run) error {
		if n, err := r.number(count); err != nil || n > 0 {
			return err
		}
		return r.exec(think, book)
	}
}

func readAndWrite(read string) handler {
	return func(r *run) error {
		balance, err := r.number(read)
		if err != nil {
			return err
		}
		return r.exec(think, fmt.Sprintf("update rooms set balance = %d where id = :room", balance+1))
	}
}

// catching runs a statement, and the others if it fails as expected.
func catching(expected func(error) bool, statement string, instead ...string) handler {
	return func(r *run) error {
		err := r.exec(statement)
		if expected(err) {
			return r.exec(instead...)
		}
		return err
	}
}

// crossing updates both rooms. The order depends on the message, so handlers deadlock.
var crossing = statements("update rooms set balance = balance + 1 where id = :n % 2", think, "update rooms set balance = balance + 1 where id = 1 - :n % 2")

// crossingWith is crossing between a change of the connection and its deferred undoing.
func crossingWith(change, undo string) handler {
	return func(r *run) error {
		if err := r.exec(change); err != nil {
			return err
		}
		defer r.cleanUp(undo)
		return crossing(r)
	}
}

var crossed = rows{balance: 2 * messages}

func locksGaps(d *target) bool { return onMySQL(d) && d.level != readCommitted }

func isSerializable(d *target) bool { return d.level == serializable }

// snapshotPrecedesLocks reports whether a statement takes the transaction's snapshot before it waits for a lock.
func snapshotPrecedesLocks(d *target) bool { return onPostgres(d) && d.level == repeatableRead }

func readsAfterLock(d *target) bool { return onServer(d) && !snapshotPrecedesLocks(d) }

func postgresReadsAfterLock(d *target) bool { return onPostgres(d) && readsAfterLock(d) }

var lockTableAndBook = inOrder(statements("lock table bookings in share row exclusive mode"), bookIfFree(countBookings))

// updateByQuery sends another statement before it closes the rows of an UPDATE.
func updateByQuery(query string, args ...any) handler {
	return func(r *run) error {
		result, err := r.sql.QueryContext(context.WithoutCancel(r.ctx), r.expand(query), args...)
		if err != nil {
			return err
		}
		defer result.Close()
		if err := r.exec(book); err != nil {
			return err
		}
		if result.Next() {
			return errors.New("the UPDATE has returned a row")
		}
		return result.Err()
	}
}

var guards = []habit{
	{"update by a query", onSQLTx, updateByQuery(deposit), rows{balance: messages, bookings: messages}},
	{"update by a prepared query", onMySQL, updateByQuery(deposit+" and 1 = ?", 1), rows{balance: messages, bookings: messages}},
	{"count for update", locksGaps, bookIfFree(countBookings + " for update"), bookedOnce},
	{"lock the room and count", readsAfterLock, inOrder(statements(lockRoom), bookIfFree(countBookings)), bookedOnce},
	{"update the room and count", nil, inOrder(statements(deposit), bookIfFree(countBookings)), rows{balance: messages, bookings: rooms}},
	{"count without a lock", isSerializable, bookIfFree(countBookings), bookedOnce},
	{"delete and insert", locksGaps, statements("delete from bookings where room = :room", think, book), bookedOnce},
	{"advisory lock", postgresReadsAfterLock, inOrder(statements("select pg_advisory_xact_lock(hashtext(current_schema), :room)"), bookIfFree(countBookings)), bookedOnce},
	{"table lock", postgresReadsAfterLock, lockTableAndBook, bookedOnce},
	{"table lock after a query", onPostgres, statements(readBalance, "lock table bookings", book), rows{bookings: messages}},
	{"read and write", func(d *target) bool { return isSerializable(d) || snapshotPrecedesLocks(d) }, readAndWrite(readBalance), allDeposited},
	{"read for update and write", onServer, readAndWrite(lockRoom), allDeposited},
	{"locks in both orders", nil, crossing, crossed},
	{"conditional update", nil, func(r *run) error {
		if n, err := r.affected(deposit + " and balance = 0"); err != nil || n == 0 {
			return err
		}
		return r.exec(book)
	}, rows{balance: rooms, bookings: rooms}},
	{"read twice", func(d *target) bool { return d.level != readCommitted }, func(r *run) error {
		first, err := r.number(countBookings)
		if err != nil {
			return err
		}
		if err := r.exec(think, deposit); err != nil {
			return err
		}
		if second, err := r.number(countBookings); err != nil || second != first {
			return err
		}
		return r.exec(book)
	}, rows{balance: messages, bookings: messages}},
}

func isSignal(err error) bool { return sqlstate.Equivalent(err) == "45000" }

// whileRoomIsLocked runs a handler while another transaction has a shared lock on its room.
func whileRoomIsLocked(h handler) handler {
	return func(r *run) error {
		other, err := r.d.admin.BeginTx(r.ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = other.Rollback() }()
		lock := " for share"
		if onMySQL(r.d) {
			lock = " lock in share mode"
		}
		if _, err := other.ExecContext(r.ctx, r.expand(readBalance+lock)); err != nil {
			return err
		}
		return h(r)
	}
}

var caughtErrors = []habit{
	{"caught duplicate", survivesErrors, catching(violatesConstraint, addGuest, deposit), rows{guests: rooms, balance: messages - rooms}},
	{"caught foreign key", survivesErrors, catching(violatesConstraint, "insert into guests values (:n, 99)", deposit), allDeposited},
	{"caught check", survivesErrors, catching(violatesConstraint, "update rooms set balance = balance - 99 where id = :room", deposit), allDeposited},
	{"caught signal", onMySQL, catching(isSignal, "call deposit_even(:room, :n)", book), rows{balance: messages / 2, bookings: messages / 2}},
	{"caught nowait", onMySQL, whileRoomIsLocked(catching(isLocked, lockRoom+" nowait", book)), rows{bookings: messages}},
	{"nowait in a savepoint", onServer, whileRoomIsLocked(inOrder(statements("savepoint s"),
		catching(isLocked, lockRoom+" nowait", "rollback to savepoint s", book))), rows{bookings: messages}},
	{"duplicate in a savepoint", nil, inOrder(statements("savepoint s"), catching(violatesConstraint, addGuest, "rollback to savepoint s")), rows{guests: rooms}},
	{"nested savepoints", nil, statements("savepoint a", deposit, "savepoint b", book, "rollback to savepoint b", "release savepoint a"), allDeposited},
	{"exception block", onPostgres, statements("do $$ begin " + addGuest + "; exception when unique_violation then null; end $$"), rows{guests: rooms}},
}

var connectionState = []habit{
	{"named lock", onMySQL, crossingWith("select get_lock(concat(database(), :n), 1)", "select release_lock(concat(database(), :n))"), crossed},
	{"session variables", onMySQL, crossingWith("set foreign_key_checks = 0, @room = :room", "set foreign_key_checks = 1, @room = null"), crossed},
	{"temporary table", func(d *target) bool { return !onMySQL(d) }, crossingWith("create temporary table scratch (n integer)", "drop table scratch"), crossed},
	{"temporary table", onMySQL, crossingWith("create temporary table scratch (n integer)", "drop temporary table scratch"), crossed},
	{"local settings", onPostgres, statements("set local lock_timeout = '9s'", "set local hotel.room = :room",
		"insert into bookings (room) select 0 where current_setting('hotel.room') = ':room' and current_setting('lock_timeout') = '9s'"), rows{bookings: messages}},
	{"cursor", onPostgres, statements("declare c cursor for "+lockRoom, "fetch c", "update rooms set balance = balance + 1 where current of c"), allDeposited},
	{"last insert id", onMySQL, statements(book, "insert into guests select id, room from bookings where id = last_insert_id()"), rows{bookings: messages, guests: messages}},
}
