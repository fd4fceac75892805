package postgres

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
	"github.com/ackafter/ackafter/internal/sqlstore/pgsql"
)

// tx implements dialect.Tx.
type tx struct {
	*postgres
	*dialect.Session

	txState

	prepared map[string]bool // see preparedNames
	text     []byte          // see buffer
}

// txState is reset for each transaction of a session.
type txState struct {
	settings    inForce
	limited     bool          // lock_timeout is BeginOptions.YieldAfter
	verdict     pgsql.Verdict // the result of the fast path, if it was used
	noParkedRow bool          // CheckSingle has found none for the key, and nobody can park a claimed key
	withCommit  string        // statements that are sent with COMMIT, to save their round trips
}

// buffer returns empty space for the text of a claim.
func (t *tx) buffer() []byte {
	const usualSize = 1024
	if t.text == nil {
		t.text = make([]byte, 0, usualSize)
	}
	return t.text
}

// checkClientConnection makes the server abort a running statement, and so release the
// transaction's locks, within a second after the client has closed the socket. Servers on
// Windows reject the setting.
const checkClientConnection = `select set_config('client_connection_check_interval', '1s', true)
	where current_setting('client_connection_check_interval') = '0' and version() !~* 'windows|visual c|msvc|mingw';`

// Begin takes one round trip.
func (t *tx) Begin(ctx context.Context, o driver.BeginOptions) error {
	text := "begin"
	if t.level != "" {
		text += " isolation level " + t.level
	}
	text += ";"
	if t.CannotCancel {
		text += checkClientConnection
	}
	t.txState = txState{}
	var calls []pgsql.Call
	if t.Single {
		calls = t.fastCalls(&t.Claims[0], o, false)
	}
	if calls != nil {
		if err := t.beginFast(ctx, pgsql.AsWrite(t.HasCitus())+";"+text, calls, o); err != nil || t.verdict != pgsql.NoVerdict {
			return err
		}
	}
	text += pgsql.Evaluate(pgsql.SaveSession) + ";" + t.limitClaim(o) + script(t.FirstStatements(!t.Single))
	t.Open = true // It may fail half-way.
	return t.Explain(ctx, nil, t.Exec(ctx, text))
}

func (t *tx) limitClaim(o driver.BeginOptions) string {
	return pgsql.LimitClaimText(o.LockTimeout, o.IdleTimeout, t.HasCitus())
}

// script ends each statement with a semicolon.
func script(statements []string) string { return strings.Join(append(statements, ""), ";") }

func (t *tx) EndClaim(ctx context.Context) error {
	_, err := t.Own.ExecContext(ctx, "select "+pgsql.EndClaim)
	return err
}

func (t *tx) LimitWaits(ctx context.Context, o driver.BeginOptions) error {
	return t.Exec(ctx, t.limitClaim(o))
}

// BeforeRun sets the lock timeout outside the savepoint, so that it outlives a run that fails.
func (t *tx) BeforeRun(yieldAfter time.Duration) (text string, limited bool) {
	text = t.settings.useHandler()
	if !t.limited && yieldAfter > 0 {
		text += t.LimitLockWaits(yieldAfter) + ";"
		t.limited = true
	}
	return text, t.limited
}

func (t *tx) BeforeOwn() string { return t.settings.useSession() }

// RolledBack is nil, because PostgreSQL rejects further statements by itself.
func (*tx) RolledBack(context.Context, dialect.Send, error) error { return nil }

// BeforeTableLock implements dialect.TableLockTx. Only the server knows a level that comes from its settings.
func (*tx) BeforeTableLock(ctx context.Context, send dialect.Send) error {
	rows, err := dialect.Affected(send(ctx, "select where current_setting('transaction_isolation') = 'repeatable read'"))
	if rows > 0 {
		return pgsql.ErrLateTableLock
	}
	return err
}

// Recoverable is false, because every error aborts the transaction.
func (*tx) Recoverable(string, error) bool { return false }

func (t *tx) EndRuns(ctx context.Context) error {
	if !t.limited {
		return nil
	}
	return t.Exec(ctx, t.LimitLockWaits(sqlstore.CommitLockTimeout))
}

// Commit takes one round trip.
func (t *tx) Commit(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("%w: %w", driver.ErrNotCommitted, err)
	}
	if err := t.Exec(ctx, t.beforeCommit("")+"commit"); err != nil {
		return t.commitError(err)
	}
	t.Open = false
	return nil
}

// beforeCommit returns the statements that precede COMMIT. more continues the list pgsql.BeforeCommit.
func (t *tx) beforeCommit(more string) string {
	onlyRead := t.settings == untouched && t.withCommit == ""
	text := t.withCommit + script(t.LastStatements(sqlstore.Ending{Guarded: !t.Single, OnlyRead: onlyRead, Replicated: true}))
	if text != "" || t.Sealed {
		text = t.settings.useSession() + text
	}
	text += t.settings.useHandler() + pgsql.Evaluate(pgsql.BeforeCommit+more) + ";"
	if t.limited {
		text += script(t.CheckDeferred())
	}
	return text
}

// commitError turns an error of COMMIT or beforeCommit into that of driver.Batch.Commit.
func (t *tx) commitError(err error) error {
	verified := !t.Single || t.Sealed || t.IsCitus() // A statement has checked that the transaction is still the claim's.
	switch state := sqlstate.Of(err); {
	case verified && (state == pgsql.StateReplaced || state == sqlstate.UndefinedCursor):
		return fmt.Errorf("%w: %w: %w", driver.ErrNotCommitted, driver.ErrTxEnded, err)
	case state == "" || leavesUnknown(state) || t.WorkerMayHaveCommitted(err):
		return fmt.Errorf("%w: %w", driver.ErrCommitUnknown, err)
	}
	return fmt.Errorf("%w: %w", driver.ErrNotCommitted, err)
}

// leavesUnknown reports whether COMMIT may have succeeded despite this SQLSTATE. For example, a backend
// that is terminated while it waits for a standby has already committed.
func leavesUnknown(state string) bool {
	return state == sqlstate.CompletionUnknown || strings.HasPrefix(state, "08") || strings.HasPrefix(state, "57")
}
