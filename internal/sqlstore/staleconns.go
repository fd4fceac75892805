package sqlstore

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/internal/sqlstate"
)

const (
	// These limit how often StaleConns replaces a pool's connections, which may still serve the application. A missing
	// grant can last much longer than a switchover.
	readOnlyDropInterval = time.Second
	deniedDropInterval   = 15 * time.Second
	// roleCheckTimeout limits the query of roleIsRevoked.
	roleCheckTimeout = 2 * time.Second
)

// StaleConns closes a pool's connections when they are open but of no use. A pool would keep them, because they still
// answer a ping. There are two causes:
//
//   - After a switchover they lead to the demoted primary, which rejects writes as read-only. See Note and Check.
//   - Their role has been revoked in favor of a new one. The server then denies access, or reports the tables as
//     missing, because it hides a schema from a role that may not use it. See NoteClaim and Call.
//
// Its methods may be called concurrently, by callers that hold no connection.
type StaleConns struct {
	// Drop closes the pool's connections.
	Drop func(ctx context.Context)

	readOnly  atomic.Bool  // the last write was rejected
	hadTables atomic.Bool  // a call has succeeded
	droppedAt atomic.Int64 // the last call of Drop, in Unix nanoseconds
}

// Note records the error of one of the store's own statements.
func (s *StaleConns) Note(ctx context.Context, err error) {
	if sqlstate.Is(err, sqlstate.ReadOnly) {
		s.readOnly.Store(true)
		s.dropEvery(ctx, readOnlyDropInterval)
	}
}

// NoteClaim is Note for a claim, which every role of a service must be able to make.
func (s *StaleConns) NoteClaim(ctx context.Context, err error) {
	s.Note(ctx, err)
	if s.mayBeRevoked(err) {
		s.dropEvery(ctx, deniedDropInterval)
	}
}

// Call runs a call of the store that is not a claim. read runs a query on the same pool.
//
// A missing table ends Run, so Call confirms that error on a new connection before it returns it.
func (s *StaleConns) Call(ctx context.Context, read Runner, call func() error) error {
	const tries = 3 // A connection that was in use may outlast the first Drop.
	for try := 1; ; try++ {
		err := call()
		if err == nil {
			s.hadTables.Store(true)
		}
		if !s.mayBeRevoked(err) {
			return err
		}
		revoked := roleIsRevoked(ctx, read)
		if accessIsDenied := !isMissingTable(err); accessIsDenied {
			if revoked {
				s.dropEvery(ctx, deniedDropInterval)
			}
			return err
		}
		// If the role works now, another call may have replaced the connections since this one failed.
		justReplaced := time.Since(time.Unix(0, s.droppedAt.Load())) <= deniedDropInterval
		switch {
		case try == tries: // The tables are really gone.
			s.hadTables.Store(false)
			return err
		case revoked:
			s.dropEvery(ctx, 0)
		case !justReplaced: // Only this table is missing.
			return err
		}
	}
}

// mayBeRevoked is false for tables that the store has never seen, because they are probably not migrated yet.
func (s *StaleConns) mayBeRevoked(err error) bool {
	if isMissingTable(err) {
		return s.hadTables.Load()
	}
	return isInaccessible(err)
}

func isInaccessible(err error) bool {
	return sqlstate.Is(err, sqlstate.InsufficientPrivilege, sqlstate.UndefinedObject) || isMissingTable(err)
}

// isMissingTable is for PostgreSQL only.
func isMissingTable(err error) bool {
	return err != nil && sqlstate.Of(err) == sqlstate.UndefinedTable
}

// roleIsRevoked reads the one table that every role may read. That tells a revoked role from a single missing grant or
// table.
func roleIsRevoked(ctx context.Context, read Runner) bool {
	ctx, cancel := context.WithTimeout(ctx, roleCheckTimeout)
	defer cancel()
	return isInaccessible(CheckVersion(ctx, read))
}

// dropEvery calls Drop, unless the last call was less than interval ago.
func (s *StaleConns) dropEvery(ctx context.Context, interval time.Duration) {
	last := s.droppedAt.Load()
	now := time.Now().UnixNano()
	if time.Duration(now-last).Abs() >= interval && s.droppedAt.CompareAndSwap(last, now) {
		s.Drop(ctx)
	}
}

// Check tries a write if the last one was rejected. Until then a store may be used to read from a standby.
func (s *StaleConns) Check(ctx context.Context, run Runner) error {
	if !s.readOnly.Load() {
		return nil
	}
	err := run(ctx, statement(`delete from @inbox_guard where false`))
	if !sqlstate.Is(err, sqlstate.ReadOnly) {
		s.readOnly.Store(err != nil)
	}
	return err
}
