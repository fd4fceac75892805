package mysql

import (
	"context"
	"database/sql"
	"time"

	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/partitions"
)

// spareTimeout limits the use of a second connection. Another caller may take the last free one first, and the
// caller's own transaction may hold the partition's row.
const spareTimeout = time.Second

// HorizonReader implements dialect.CallerHorizons. A plain read would take the caller's snapshot, and in an
// older snapshot it would miss a purge. A locking read does neither, but makes the purge wait for the caller's
// transaction. So the reader prefers another connection.
func (d *mysql) HorizonReader(db *sql.DB) sqlstore.HorizonReader {
	return func(ctx context.Context, inTx sqlstore.Runner, p partitions.Partition) (sqlstore.HorizonSet, error) {
		use := db.Stats()
		if use.MaxOpenConnections == 0 || use.InUse < use.MaxOpenConnections {
			if horizons, err := d.readHorizonOnPool(ctx, db, p); err == nil {
				return horizons, nil
			}
		}
		return lockHorizon(ctx, inTx, p)
	}
}

// readHorizonOnPool also registers a new partition, so that its other claims need not wait for the caller's commit.
func (d *mysql) readHorizonOnPool(ctx context.Context, db *sql.DB, p partitions.Partition) (sqlstore.HorizonSet, error) {
	ctx, cancel := context.WithTimeout(ctx, spareTimeout)
	defer cancel()
	read := func(ctx context.Context, queries ...sqlstore.Statement) error { return d.Read(ctx, db, queries...) }
	horizons, err := sqlstore.ReadHorizon(ctx, read, p)
	isRegistered := horizons[p] != nil || p.Source == ""
	if err != nil || isRegistered {
		return horizons, err
	}
	if err := d.Write(ctx, db, sqlstore.RegisterPartitions([]partitions.Partition{p})); err != nil {
		return nil, err
	}
	return sqlstore.ReadHorizon(ctx, read, p)
}

// lockHorizon reads a partition's horizon with a shared lock. It first registers the partition, as
// sqlstore.RegisterPartitions does. In the other order, two callers would lock the same gap and deadlock.
func lockHorizon(ctx context.Context, run sqlstore.Runner, p partitions.Partition) (sqlstore.HorizonSet, error) {
	const (
		register    = `insert ignore into @inbox_horizons (consumer, source, updated_at) values ($1, $2, {now})`
		inheritTime = `update @inbox_horizons as h straight_join @inbox_horizons as c on c.consumer = $1 and c.source = {empty}
set h.event_time = c.event_time where h.consumer = $1 and h.source = $2`
		read = sqlstore.SelectHorizons + ` where h.consumer = $1 and h.source = $2 {share}`
	)
	var added int
	if p.Source != "" {
		if err := run(ctx, statement(register, p.Consumer, p.Source).Count(&added)); err != nil {
			return nil, err
		}
	}
	if added > 0 {
		if err := run(ctx, statement(inheritTime, p.Consumer, p.Source)); err != nil {
			return nil, err
		}
	}
	return sqlstore.QueryHorizons(ctx, run, statement(read, p.Consumer, p.Source))
}
