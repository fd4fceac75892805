package sqlstore

import (
	"context"
	"errors"

	"github.com/ackafter/ackafter/inbox/internal/pgadvice"
	"github.com/ackafter/ackafter/internal/health/dbwatch"
)

// watched implements dbwatch.Store.
type watched struct{ store *Store }

func (w watched) Sample(ctx context.Context, withHolder bool) (dbwatch.Sample, error) {
	d := w.store.db.Dialect()
	if !d.isPostgres() {
		return dbwatch.Sample{}, errors.ErrUnsupported
	}
	return call(ctx, w.store, "read the oldest transaction and the policies", func(ctx context.Context) (dbwatch.Sample, error) {
		return pgadvice.ReadSample(ctx, w, d.prefix, withHolder)
	})
}

// Scan implements pgadvice.Scanner.
func (w watched) Scan(ctx context.Context, sql string, args []any, dest ...any) error {
	return w.store.db.Read(ctx, statement(sql, args...).Scan(dest...))
}
