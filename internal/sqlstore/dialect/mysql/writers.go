package mysql

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
)

// InnoDB refreshes its list of transactions only after nobody has read it for this long.
const writersCacheTime = 100 * time.Millisecond

// writersPace spaces the reads of that list, and backs off while others read it too.
type writersPace struct {
	mu    sync.Mutex
	next  time.Time
	stale int // reads in a row
}

// take reports whether a read may begin now.
func (p *writersPace) take() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Now().Before(p.next) {
		return false
	}
	p.next = time.Now().Add(writersCacheTime)
	return true
}

func (p *writersPace) done(isFresh bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stale++
	if isFresh {
		p.stale = 0
	}
	p.next = time.Now().Add(writersCacheTime + retry.Delay(p.stale+1, writersCacheTime/8, 4*time.Second))
}

// Writers implements dialect.WriterLister. It lists the writers of the whole server.
func (d *mysql) Writers(ctx context.Context, db *sql.DB) (names []string, err error) {
	if !d.writers.take() {
		return nil, driver.ErrNoRecentList
	}
	var isFresh bool
	err = d.Transact(ctx, db, true, func(tx dialect.Querier) (err error) {
		names, isFresh, err = readWriters(ctx, tx)
		return err
	})
	d.writers.done(isFresh)
	switch {
	case sqlstate.IsDenied(err):
		return nil, fmt.Errorf("%w without the PROCESS privilege: %w", errors.ErrUnsupported, err)
	case err == nil && !isFresh:
		return nil, driver.ErrNoRecentList
	}
	return names, err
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
