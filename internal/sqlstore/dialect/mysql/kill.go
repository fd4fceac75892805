package mysql

import (
	"context"
	"database/sql"

	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
)

// maxAbandoned limits the sessions that wait for their KILL. Further ones keep their locks until a timeout of the server.
const maxAbandoned = 100

// Kill frees the session's locks, because the server notices a closed connection only after the running statement.
// If the pool is full or the server cannot be reached, the store's next transaction sends the KILL.
//
// It leaves a COMMIT alone. KILL would end its wait for a replica, and the commit would count without being replicated.
func (s *session) Kill(ctx context.Context, db *sql.DB) {
	if s.commitPending {
		return
	}
	s.abandon(s.lockName())
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	if conn, err := db.Conn(ctx); err == nil {
		s.killAbandoned(ctx, conn)
		_ = conn.Close()
	}
}

func (d *mysql) abandon(lockName string) {
	select {
	case d.abandoned <- lockName:
	default:
	}
}

// killAbandoned returns no error. If conn is broken, its next statement reports that.
func (d *mysql) killAbandoned(ctx context.Context, conn dialect.Querier) {
	for {
		select {
		case name := <-d.abandoned:
			// The server rejects id 0, which stands for a session that has ended.
			if _, err := conn.ExecContext(ctx, "kill connection coalesce(is_used_lock("+name+"), 0)"); err != nil && sqlstate.Equivalent(err) == "" {
				d.abandon(name)
				return
			}
		default:
			return
		}
	}
}
