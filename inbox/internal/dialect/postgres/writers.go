package postgres

import (
	"context"
	"database/sql"

	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// Writers implements dialect.WriterLister. Every role may read pg_locks.
func (d *postgres) Writers(ctx context.Context, db *sql.DB) ([]string, error) {
	st := sqlstore.Statement{Args: []any{d.SQL().Prefix() + "inbox"}, SQL: `select l.virtualtransaction from pg_locks as l
where l.relation = $1::text::regclass and l.mode = 'RowExclusiveLock'
  and l.database = (select d.oid from pg_database as d where d.datname = current_database())`}
	read := func(ctx context.Context, queries ...sqlstore.Statement) error { return d.Read(ctx, db, queries...) }
	return sqlstore.Query(ctx, read, st, func(name *string) []any { return []any{name} })
}
