package main

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

type keeper = inbox.Store[*sql.Tx]

// spyKeeper records the calls for parked messages, and can make a change fail. It is used by one command at a time.
type spyKeeper struct {
	keeper
	term *terminal

	calls     [][]int64 // the ids that each batch has changed
	pages     []int     // the limits of ListParked
	deadlines []time.Time

	// before is called before every batch, and beforeGet before GetParked.
	before    func(ctx context.Context, call int) error
	beforeGet func(id int64)
}

// onSpy returns a terminal for an SQLite database with these rows.
func onSpy(t *testing.T, rows ...driver.ParkedRecord) (*terminal, *spyKeeper) {
	t.Helper()
	term := onSQLite(t)
	term.must("migrate", "up")
	db := term.fixtureDB()
	db.SetMaxOpenConns(1)
	_, err := db.ExecContext(t.Context(), "begin")
	noError(t, err)
	for i := range rows {
		r := &rows[i]
		term.insertParked(parkedRow{
			id: r.ID, consumer: r.Consumer, key: fmt.Sprint("K", r.ID), state: string(r.State), reason: string(r.Reason), err: r.Error, failure: r.Failure,
			parked: r.ParkedAt, lease: r.LeasedUntil, body: r.Message.Body, headers: column.EncodeHeaders(r.Message.Headers),
		})
	}
	_, err = db.ExecContext(t.Context(), "commit")
	noError(t, err)
	spy := &spyKeeper{term: term}
	term.clock = new(fakeClock)
	term.watch = func(store keeper) keeper {
		spy.keeper = store
		return spy
	}
	return term, spy
}

// parkedRows returns n dead letters with the ids from 1.
func parkedRows(n int, change func(r *driver.ParkedRecord)) []driver.ParkedRecord {
	rows := make([]driver.ParkedRecord, n)
	for i := range rows {
		r := &rows[i]
		r.ID, r.Consumer, r.State, r.Reason, r.Error, r.Failure = int64(i+1), "billing", driver.ParkedDead, inbox.ReasonAttempts, "no route", "f1"
		r.ParkedAt, r.Message = ago(time.Hour), &broker.Message{Body: []byte("{}")}
		if change != nil {
			change(r)
		}
	}
	return rows
}

func (s *spyKeeper) deadline(ctx context.Context) {
	d, _ := ctx.Deadline()
	s.deadlines = append(s.deadlines, d)
}

func (s *spyKeeper) ListParked(ctx context.Context, by driver.ParkedFilter) ([]driver.ParkedRecord, error) {
	s.deadline(ctx)
	s.pages = append(s.pages, by.Limit)
	return s.keeper.ListParked(ctx, by)
}

func (s *spyKeeper) GetParked(ctx context.Context, id int64) (*driver.ParkedRecord, error) {
	s.deadline(ctx)
	if s.beforeGet != nil {
		s.beforeGet(id)
	}
	return s.keeper.GetParked(ctx, id)
}

func (s *spyKeeper) GroupParked(ctx context.Context, by driver.ParkedFilter) ([]driver.ParkedGroup, error) {
	s.deadline(ctx)
	return s.keeper.GroupParked(ctx, by)
}

func (s *spyKeeper) SQLPool() any { return spyPool{s.keeper.SQLPool().(sqlstore.DB), s} }

type spyPool struct {
	sqlstore.DB
	spy *spyKeeper
}

// Transact knows a batch by its first statement, and finds its ids in the record of the action.
func (p spyPool) Transact(ctx context.Context, fn func(sqlstore.Runner) error) error {
	s := p.spy
	var isBatch bool
	var lastAction int64
	return p.DB.Transact(ctx, func(run sqlstore.Runner) error {
		err := fn(func(ctx context.Context, statements ...sqlstore.Statement) error {
			if !isBatch && strings.Contains(statements[0].SQL, "inbox_parked") {
				isBatch = true
				s.deadline(ctx)
				s.calls = append(s.calls, nil)
				if s.before != nil {
					if err := s.before(ctx, len(s.calls)); err != nil {
						return err
					}
				}
				statements = append([]sqlstore.Statement{sqlstore.Statement{SQL: "select coalesce(max(id), 0) from inbox_actions"}.Scan(&lastAction)}, statements...)
			}
			return run(ctx, statements...)
		})
		if err == nil && isBatch {
			changed := sqlstore.Statement{SQL: "select parked_id from inbox_actions where id > $1 order by id", Args: []any{lastAction}}
			s.calls[len(s.calls)-1], err = sqlstore.Query(ctx, run, changed, func(id *int64) []any { return []any{id} })
		}
		return err
	})
}

// state returns how many rows are in the state.
func (s *spyKeeper) state(state driver.ParkedState) (n int) {
	t := s.term.t
	noError(t, s.term.fixtureDB().QueryRowContext(t.Context(), "select count(*) from inbox_parked where state = ?", string(state)).Scan(&n))
	return n
}
