package inboxpgx

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/internal/connbudget"
)

// undoTimeout limits a ROLLBACK on a connection that will be reused.
const undoTimeout = 5 * time.Second

// pooledConn is a connection of the pool.
type pooledConn struct {
	*pgxpool.Conn
	slot connbudget.Slot // zero unless it is for a batch
}

// borrow borrows a connection.
func (s *Store) borrow(ctx context.Context) (pooledConn, error) {
	conn, err := s.pool.Acquire(ctx)
	if err == nil {
		return pooledConn{Conn: conn}, nil
	}
	if use := s.pool.Stat(); errors.Is(err, context.DeadlineExceeded) && use.AcquiredConns() >= use.MaxConns() {
		err = connbudget.Full(s.poolSize, err)
	}
	return pooledConn{}, &acquireError{err}
}

// acquire borrows a connection for statements on the tables. The first one detects their dialect.
func (s *Store) acquire(ctx context.Context) (pooledConn, error) {
	conn, err := s.borrow(ctx)
	if err != nil || s.sql.Detected() {
		return conn, err
	}
	if err := s.sql.Detect(ctx, s.runner(conn)); err != nil {
		defer releaseConn(ctx, conn)
		return pooledConn{}, wrapIfConnLost(conn.raw(), err)
	}
	return conn, nil
}

// acquireForBatch is acquire within the pool's budget.
func (s *Store) acquireForBatch(ctx context.Context) (pooledConn, error) {
	slot, err := s.budget.Enter(ctx, s.poolSize)
	if errors.Is(err, connbudget.ErrBusy) {
		return pooledConn{}, err
	} else if err != nil {
		return pooledConn{}, &acquireError{err}
	}
	conn, err := s.acquire(ctx)
	if err != nil {
		slot.Leave()
		return pooledConn{}, err
	}
	conn.slot = slot
	return conn, nil
}

func (c pooledConn) raw() *pgx.Conn { return c.Conn.Conn() }

// undo rolls back any open transaction on conn, even if ctx is canceled. If that times out, the pool
// closes the connection on release.
func undo(ctx context.Context, conn *pgx.Conn) {
	if conn.IsClosed() || conn.PgConn().TxStatus() == 'I' {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	_, _ = conn.PgConn().Exec(ctx, sqlRollback).ReadAll()
}

// releaseConn rolls back and returns conn to the pool, which closes it if it is not reusable.
func releaseConn(ctx context.Context, conn pooledConn) {
	undo(ctx, conn.raw())
	conn.Release()
	conn.slot.Leave()
}
