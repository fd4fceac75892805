package sqlstore

import "context"

// On Citus, the ids of outbox rows come from a sequence on the coordinator, and a worker commits the rows without
// waiting for the coordinator's WAL. After a crash or a failover, the sequence can therefore repeat ids. The relay
// would then send rows out of order, or delete an unsent row that shares its id with a sent one.
//
// A two-phase commit would prevent that, but the coordinator would have to write for every message. Instead each
// process advances the sequence before its first insert after a start of the coordinator.
const (
	// mayAdvance is false for a role that may only insert into the table $1.
	mayAdvance = `select case when has_table_privilege(to_regclass($1::text), 'select')
  then has_sequence_privilege(pg_get_serial_sequence($1::text, 'id'), 'usage') end is true`
	// ofCoordinator leaves out the ids of rows that were added through a worker, which has its own range.
	ofCoordinator = ` where id < 1::bigint << 48`
	// advance draws the ids up to $2. Unlike setval, that needs no further privilege, and cannot set the
	// sequence back behind a concurrent insert.
	advance = `select count(nextval(s)) from cast(pg_get_serial_sequence($1::text, 'id') as regclass) as s,
  generate_series(1, $2::bigint - coalesce(pg_sequence_last_value(s), nextval(s)))`
)

// skipUsedIDs precedes an insert into inbox_outbox or inbox_scheduled, in the same transaction. start is the
// value of {server-start}, or empty if the caller has not read it.
func (d *Dialect) skipUsedIDs(ctx context.Context, run Runner, table, start string) error {
	if err := d.Detect(ctx, run); err != nil || !d.IsCitus() {
		return err
	}
	if start == "" {
		if err := run(ctx, statement(`select {server-start}`).Scan(&start)); err != nil {
			return err
		}
	}
	if known, _ := d.advanced.Load(table); known == start {
		return nil
	}
	var allowed bool
	if err := run(ctx, statement(mayAdvance, d.prefix+table).Scan(&allowed)); err != nil || !allowed {
		return err
	}
	var last int64
	err := run(ctx, statement(`select coalesce(max(id), 0) from @`+table+ofCoordinator).Scan(&last))
	if err == nil && last > 0 {
		err = run(ctx, statement(advance, d.prefix+table, last))
	}
	if err == nil {
		d.advanced.Store(table, start) // A rollback does not undo nextval.
	}
	return err
}
