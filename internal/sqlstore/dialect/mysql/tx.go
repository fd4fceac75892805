package mysql

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
)

// tx implements dialect.Tx.
type tx struct {
	session
	options  driver.BeginOptions
	level    isolation // at which a handler runs
	limited  bool      // the claim's lock timeouts are set
	deadline time.Time // of the wait for keys; zero once the transaction has tried to insert some
	polling  bool      // see awaitKeys
	guarded  bool      // it may have a row in inbox_guard
	foundKey bool      // it relies on the commit of another transaction

	// These are used only for a single message.
	hasKey    bool // the procedure has inserted its key
	isHandled bool // its key has a row that has not expired, so no handler will run
	postponed postponed

	// These are used only above READ COMMITTED.
	locked  []*sqlstore.Row // the rows of the keys that Take did not insert
	preview *preview        // nil while the store may read
}

var (
	_ dialect.SingleTx  = (*tx)(nil)
	_ dialect.PreviewTx = (*tx)(nil)
	_ dialect.MySQLTx   = (*tx)(nil)
)

// The timeouts of row locks, and of the wait behind DDL.
const rowLockTimeout, tableLockTimeout = "innodb_lock_wait_timeout", "lock_wait_timeout"

func claimSettings(o driver.BeginOptions) []setting {
	settings := []setting{{rowLockTimeout, seconds(o.LockTimeout)}, {tableLockTimeout, seconds(o.LockTimeout)}}
	if o.IdleTimeout > 0 {
		settings = append(settings, setting{"wait_timeout", seconds(o.IdleTimeout)})
	}
	return settings
}

func (t *tx) Begin(ctx context.Context, o driver.BeginOptions) error {
	*t = tx{session: t.session, options: o, level: readCommitted, limited: true, deadline: time.Now().Add(o.LockTimeout)}
	if err := t.prepare(ctx); err != nil {
		return err
	}
	firstLevel := readCommitted // Take raises it after the preview.
	mayRunHandler := len(t.Claims) > 0 && !t.Claims[0].ForLease
	if mayRunHandler {
		t.level = t.handlerIsolation(t.variables)
		if t.Claims[0].Resumed {
			firstLevel = t.level
		}
	}
	if t.Single && len(t.saved) == 0 && t.fast.IsOn() {
		if claimed, err := t.claimByProcedure(ctx); err != nil || claimed {
			return err
		}
	}
	return t.begin(ctx, firstLevel, claimSettings(o)...)
}

func (t *tx) LimitWaits(ctx context.Context, o driver.BeginOptions) error {
	if t.limited && seconds(o.LockTimeout) == seconds(t.options.LockTimeout) {
		return nil
	}
	t.limited = true
	return t.set(ctx, claimSettings(o)...)
}

func (t *tx) EndClaim(ctx context.Context) error {
	if !t.limited || t.isHandled {
		return nil
	}
	t.limited = false
	return t.set(ctx, usersOwn(rowLockTimeout), usersOwn(tableLockTimeout))
}

// BeforeRun does not limit lock waits, because the shortest limit is a second.
func (*tx) BeforeRun(time.Duration) (text string, limited bool) { return "", false }

func (*tx) BeforeOwn() string { return "" }

// NeedsSavepoint is true for the handler's own savepoints, which must nest inside the store's. Triggers and
// functions need none, because they can neither commit nor hide an error that has ended the transaction.
func (*tx) NeedsSavepoint(query string) bool {
	return strings.Contains(strings.ToLower(query), "savepoint")
}

// errNotAlone makes the consumer run the messages of a batch one by one.
var errNotAlone = fmt.Errorf("%w: a procedure could commit the keys of other messages, so on MySQL its message has to run alone", driver.ErrInFlight)

// BeforeOpaque adds the guard row, again each time because a rollback to a savepoint may have removed it. The lost
// savepoint shows a procedure's COMMIT unless a deadlock or a crash follows. The guard row shows it then too.
func (t *tx) BeforeOpaque() (string, error) {
	if len(t.Claims) != 1 {
		return "", errNotAlone
	}
	return t.addGuard(), nil
}

func (t *tx) addGuard() string {
	t.guarded = true
	text, _ := bind(`insert ignore into inbox_guard (tenant, consumer, message_key, id) values ($1, $2, $3, $4)`, t.Claims[0].Stored.Args(fragment(t.id)))
	return text
}

func (t *tx) guardIsCommitted(ctx context.Context, send dialect.Send) bool {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	if _, err := send(ctx, "rollback"); err != nil {
		return false
	}
	n, _ := dialect.Affected(send(ctx, t.deleteGuard())) // The cleanup rolls this back.
	return n > 0
}

func (t *tx) deleteGuard() string { return "delete from inbox_guard where id = " + t.id }

// EndRuns deletes the guard row. If the server shows commits early, a duplicate could be acked for a key that is then lost.
// A duplicate therefore writes the guard row there, so that its COMMIT waits for the disk and the replica.
func (t *tx) EndRuns(ctx context.Context) error {
	if t.foundKey && t.variables.showsCommitsEarly() {
		if err := t.Exec(ctx, t.addGuard()); err != nil {
			return err
		}
	}
	if !t.guarded {
		return nil
	}
	return t.Exec(ctx, t.deleteGuard())
}

func (t *tx) Commit(ctx context.Context) (err error) {
	switch {
	case ctx.Err() != nil:
		err = fmt.Errorf("%w: %w", driver.ErrNotCommitted, ctx.Err())
	case t.byProcedure:
		_, err = t.commitByProcedure(ctx, noClaim)
	default:
		if err = t.commit(ctx); err != nil {
			err = t.commitError(err)
		}
	}
	return err
}

// commitError returns the error of driver.Batch.Commit for that of a COMMIT, or of a call that includes one.
func (t *tx) commitError(err error) error {
	if t.Classify(err) == driver.ClassContention || sqlstate.Is(err, sqlstate.ReadOnly) {
		return fmt.Errorf("%w: %w", driver.ErrNotCommitted, err)
	}
	return fmt.Errorf("%w: %w", driver.ErrCommitUnknown, err)
}

// CommitAndClaim waits for up to a second, whatever o says, behind DDL, a gap lock or a simultaneous claim of the same key.
func (t *tx) CommitAndClaim(ctx context.Context, c *dialect.Claim, o driver.BeginOptions) (claimed bool, err error) {
	args, invalid := t.argsToClaim(c, o)
	if !t.byProcedure || invalid != nil || ctx.Err() != nil {
		return false, t.Commit(ctx)
	}
	if claimed, err = t.commitByProcedure(ctx, args); claimed {
		t.inserted(o)
	}
	return claimed, err
}
