package mysql

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/inbox/internal/dialect"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// InnoDB refreshes its list of transactions only after nobody has read it for this long.
const writersCacheTime = 100 * time.Millisecond

// Writers implements dialect.WriterLister. It lists the writers of the whole server.
func (d *mysql) Writers(ctx context.Context, db *sql.DB) (names []string, err error) {
	for try := 1; ; try++ {
		if !retry.Sleep(ctx, writersCacheTime+retry.Delay(try, writersCacheTime/8, time.Second)) {
			return nil, ctx.Err()
		}
		var isFresh bool
		err = d.Transact(ctx, db, true, func(tx dialect.Querier) (err error) {
			names, isFresh, err = readWriters(ctx, tx)
			return err
		})
		if sqlstate.IsDenied(err) {
			return nil, fmt.Errorf("%w without the PROCESS privilege: %w", errors.ErrUnsupported, err)
		}
		if err != nil || isFresh {
			return names, err
		}
	}
}

// readWriters reports the list as fresh if it shows this very query.
func readWriters(ctx context.Context, tx dialect.Querier) (names []string, isFresh bool, err error) {
	if _, err := tx.ExecContext(ctx, `select 1 from inbox_schema`); err != nil { // Only now does InnoDB list this transaction.
		return nil, false, err
	}
	rows, err := tx.QueryContext(ctx, `select coalesce(instr(trx_query, '`+rand.Text()+`'), 0) > 0, trx_rows_modified > 0, trx_id
from information_schema.innodb_trx`)
	if err != nil {
		return nil, false, err
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var isOwn, hasWritten bool
		var name string
		if err := rows.Scan(&isOwn, &hasWritten, &name); err != nil {
			return nil, false, err
		}
		isFresh = isFresh || isOwn
		if hasWritten {
			names = append(names, name)
		}
	}
	return names, isFresh, rows.Err()
}
