package sqlite

import (
	"context"
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
)

// Primary result codes.
const (
	sqliteError      = 1
	sqliteBusy       = 5
	sqliteLocked     = 6
	sqliteNoMem      = 7
	sqliteReadOnly   = 8
	sqliteIOErr      = 10
	sqliteCorrupt    = 11
	sqliteFull       = 13
	sqliteCantOpen   = 14
	sqliteProtocol   = 15
	sqliteConstraint = 19
	sqliteNotADB     = 26
)

// errNoTable stands for "no such table", which has no result code of its own.
var errNoTable = errors.New("no such table")

func (sqlite) Explain(ctx context.Context, q dialect.Querier, err error) error {
	code, ok := sqlstate.SQLiteCode(err)
	asked := err == errNoTable //nolint:errorlint // It is never wrapped.
	if !asked && (!ok || code != sqliteError) {
		return err
	}
	var n int
	const tables = 8
	scanErr := q.QueryRowContext(ctx, `select count(*) from sqlite_master where type = 'table' and name in
		('inbox', 'inbox_parked', 'inbox_consumers', 'inbox_horizons', 'inbox_steps',
		'inbox_guard', 'inbox_guard_target', 'inbox_schema')`).Scan(&n)
	switch {
	case scanErr != nil && asked:
		return scanErr
	case scanErr != nil || n == tables:
		if asked {
			return nil
		}
		return sqlstore.WrapNoSchema(err)
	case asked:
		return driver.ErrNoSchema
	}
	return fmt.Errorf("%w: %w", driver.ErrNoSchema, err)
}

func (sqlite) LockTimedOut(err error) bool {
	code, ok := sqlstate.SQLiteCode(err)
	return ok && (code&0xff == sqliteBusy || code&0xff == sqliteLocked)
}

func (sqlite) Classify(err error) driver.Class {
	code, ok := sqlstate.SQLiteCode(err)
	if !ok {
		return driver.ClassMessage
	}
	switch code & 0xff {
	case sqliteBusy, sqliteLocked:
		return driver.ClassContention
	case sqliteNoMem, sqliteReadOnly, sqliteIOErr, sqliteCorrupt, sqliteFull, sqliteCantOpen, sqliteProtocol, sqliteNotADB:
		return driver.ClassUnavailable
	}
	return driver.ClassMessage
}

func (sqlite) LostSavepoint(err error) bool {
	code, ok := sqlstate.SQLiteCode(err)
	return ok && code == sqliteError
}
