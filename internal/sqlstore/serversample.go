package sqlstore

import (
	"context"
	"errors"
	"slices"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/pgadvice"
)

// SampleServer implements [driver.ServerSampler]. It finds the tables on which row-level security restricts the role.
// With withHolder, it also finds the oldest transaction, standby or replication slot that keeps vacuum from removing
// dead rows. It works only on PostgreSQL.
func (s *Store) SampleServer(ctx context.Context, withHolder bool) (driver.ServerSample, error) {
	d := s.db.Dialect()
	if !d.isPostgres() {
		return driver.ServerSample{}, errors.ErrUnsupported
	}
	group := &s.shared.sampleAll
	if !withHolder {
		group = &s.shared.sampleNoHolder
	}
	sample, err := group.Do(ctx, withHolder, func(ctx context.Context, _ []bool) (driver.ServerSample, error) {
		return call(ctx, s, "read the oldest transaction and the policies", func(ctx context.Context) (driver.ServerSample, error) {
			return pgadvice.ReadSample(ctx, rowScanner{s.db}, d.prefix, withHolder)
		})
	})
	sample.Restricted = slices.Clone(sample.Restricted)
	if sample.Oldest != nil {
		sample.Oldest = new(*sample.Oldest)
	}
	return sample, err
}

// rowScanner implements advice.Scanner.
type rowScanner struct{ db DB }

func (r rowScanner) Scan(ctx context.Context, sql string, args []any, dest ...any) error {
	return r.db.Read(ctx, statement(sql, args...).Scan(dest...))
}
