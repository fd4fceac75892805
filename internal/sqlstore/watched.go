package sqlstore

import (
	"context"
	"errors"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/pgadvice"
)

// watched implements driver.ServerSampler.
type watched struct{ store *Store }

func (w watched) Sample(ctx context.Context, withHolder bool) (driver.ServerSample, error) {
	d := w.store.db.Dialect()
	if !d.isPostgres() {
		return driver.ServerSample{}, errors.ErrUnsupported
	}
	return call(ctx, w.store, "read the oldest transaction and the policies", func(ctx context.Context) (driver.ServerSample, error) {
		return pgadvice.ReadSample(ctx, w, d.prefix, withHolder)
	})
}

// Scan implements pgadvice.Scanner.
func (w watched) Scan(ctx context.Context, sql string, args []any, dest ...any) error {
	return w.store.db.Read(ctx, statement(sql, args...).Scan(dest...))
}
