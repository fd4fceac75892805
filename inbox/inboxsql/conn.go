package inboxsql

import (
	"context"
	"database/sql"
	sqldriver "database/sql/driver"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/ackafter/ackafter/internal/connbudget"
	"github.com/ackafter/ackafter/internal/driver"
)

// awaitSlot waits until a batch may take a connection. It returns the deadline for the batch's keys, extended by
// that wait, except for requests on SQLite.
func (s *Store) awaitSlot(ctx context.Context, deadline time.Time) (slot connbudget.Slot, _ time.Time, err error) {
	start := time.Now()
	switch {
	case !s.SingleWriter():
		slot, err = s.budget.Enter(ctx, s.PoolSize())
	case connbudget.IsBackground(ctx): // With its short wait for keys, a worker might never get a slot.
		slot, err = s.budget.EnterWriter(ctx, time.Time{})
	default:
		slot, err = s.awaitWriter(ctx, deadline)
		return slot, deadline, err
	}
	return slot, deadline.Add(time.Since(start)), err
}

// awaitWriter waits until no store of this *sql.DB has a write open on SQLite. This wait is fair and
// cheap, whereas SQLite's own wait polls.
func (s *Store) awaitWriter(ctx context.Context, deadline time.Time) (connbudget.Slot, error) {
	if !s.SingleWriter() {
		return connbudget.Slot{}, nil
	}
	slot, err := s.budget.EnterWriter(ctx, deadline)
	if errors.Is(err, connbudget.ErrBusy) {
		err = fmt.Errorf("%w: another transaction is writing", driver.ErrInFlight)
	}
	return slot, err
}

// withConn calls fn with a connection of the pool.
func (s *Store) withConn(ctx context.Context, fn func(context.Context, *sql.Conn) error) error {
	conn, err := s.db.Conn(ctx)
	if err != nil {
		return connectError(ctx, err)
	}
	return orContextError(ctx, errors.Join(fn(ctx, conn), conn.Close()))
}

func orContextError(ctx context.Context, err error) error {
	if ctx.Err() != nil && errors.Is(err, sqldriver.ErrBadConn) {
		return ctx.Err() // pgx reports a context that was canceled before the query was sent as a bad connection.
	}
	return err
}

// openFailureLasts is how long a failed attempt to connect counts as the cause of timeouts.
const openFailureLasts = time.Minute

// failed records the error of a store call. For a timeout, it adds the probable cause.
func (s *Store) failed(ctx context.Context, err error) error {
	s.stale.Note(ctx, err)
	if _, ok := errors.AsType[*openError](err); ok {
		s.openFailed.Store(time.Now().UnixNano())
	}
	// database/sql counts an attempt to connect as a connection in use, so a silent server fills the pool too.
	if !errors.Is(err, context.DeadlineExceeded) {
		return s.timedOut(ctx, err)
	}
	if time.Since(time.Unix(0, s.openFailed.Load())) < openFailureLasts {
		return s.timedOut(ctx, s.withLoginAdvice(err))
	}
	if use := s.db.Stats(); use.MaxOpenConnections > 0 && use.InUse >= use.MaxOpenConnections {
		return &unavailableError{s.withLoginAdvice(connbudget.Full(use.MaxOpenConnections, err))}
	}
	return s.timedOut(ctx, err)
}

// withLoginAdvice adds the advice to set a connect timeout. Without one, database/sql waits for a login for
// ever, and the store cannot distinguish that login from a connection in use.
func (s *Store) withLoginAdvice(err error) error {
	if s.SingleWriter() {
		return err
	}
	return fmt.Errorf("%w (a login that gets no answer blocks the pool, unless the connection string has connect_timeout, "+
		"or the connector has inboxsql.WithConnectTimeout)", err)
}

const (
	dropTimeout = time.Second
	// minDropped is for a *sql.DB on top of another pool, whose idle connections it does not count.
	minDropped = 4
)

// dropIdle closes the idle connections. Those in use are found when a write fails on them.
func (s *Store) dropIdle(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dropTimeout)
	defer cancel()
	for range max(s.db.Stats().Idle, minDropped) {
		conn, err := s.db.Conn(ctx)
		if err != nil {
			return
		}
		_ = conn.Raw(func(raw any) error {
			closeInner(ctx, raw)
			return sqldriver.ErrBadConn // It makes database/sql close the connection.
		})
	}
}

// closeInner closes the *pgx.Conn of pgx's driver.
func closeInner(ctx context.Context, raw any) {
	if inner, ok := reflect.TypeAssert[interface{ Close(context.Context) error }](innerConn(raw)); ok {
		_ = inner.Close(ctx) // It is closed even after an error.
	}
}

// innerConn returns the *pgx.Conn of pgx's driver, and raw for any other. With stdlib.OpenDBFromPool, the driver's
// connection only borrows that from pgx's pool.
func innerConn(raw any) reflect.Value {
	conn := reflect.ValueOf(raw)
	get := conn.MethodByName("Conn")
	if !get.IsValid() || get.Type().NumIn() != 0 || get.Type().NumOut() != 1 {
		return conn
	}
	return get.Call(nil)[0]
}
