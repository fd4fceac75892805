package sqlstore

import (
	"context"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/partitions"
)

// This file has the SQL that claims a key, that is, inserts the key's row into table inbox. It also implements
// Store.Claim, which claims a key in the user's own transaction.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {filter X} is the condition X, for
// which PostgreSQL then uses no index.

// MaxRounds limits how often one transaction repeats a claim because the key's row was deleted or has expired
// meanwhile.
const MaxRounds = 8

// ErrRowsChanging is returned if a claim has not settled after MaxRounds tries.
var ErrRowsChanging = fmt.Errorf("%w: other transactions keep changing the row of a key", driver.ErrInFlight)

// Statements about one key, for every database. The first two take ClaimArgs.
const (
	// InsertClaim inserts the key unless it exists.
	InsertClaim = `insert into @inbox (tenant, consumer, message_key, fingerprint, message_id, source, position,
  event_time, worker, trace_id, attempts, processed_at, expires_at)
values ($1, $2, $3, $4, $5, $6, $7, {time $8}, $9, $10, $11, {now}, {now} + {interval $12})
on conflict (tenant, consumer, message_key) do nothing`

	// RenewClaim replaces the key's row if it has expired. It resets every column, except that it keeps a negative
	// token, which is the record of an even earlier row; see standin.go.
	RenewClaim = `update @inbox as i set status = 'done', fingerprint = $4, message_id = $5, source = $6, position = $7,
  event_time = {time $8}, worker = $9, trace_id = $10, attempts = $11, result = null, result_meta = null,
  handled_with = null, repaired_with = null, corrected_at = null, first_fingerprint = null,
  processed_at = {now}, expires_at = {utc {utc {now}} + {interval $12}}, lease_until = null, token = ` + keptStandIn + `
where ` + IsKey + ` and {filter ` + IsExpired + `}`

	// SelectRow reads the key's Row.
	SelectRow = `select ` + RowColumns + ` from @inbox as i where ` + IsKey
)

// CountDuplicates returns the statement that adds one to the count of duplicates in each of the parked rows. The
// statement returns their ids and states.
func CountDuplicates(ids []int64) Statement {
	c := ChangeParked(`true`, `duplicates = duplicates + 1, updated_at = {now}`)
	c.Returning = `id, state`
	return c.With(IDList(ids)).named(CountParkedDuplicates)
}

// ClaimArgs returns the arguments of InsertClaim and RenewClaim for c. retention is how long the key is kept, as
// partitions.Retention returns it.
func ClaimArgs(c *driver.Claim, retention time.Duration) []any {
	return ClaimKey(c).Args(BytesOrNull(c.Fingerprint), Text(c.MessageID), Text(c.Source), Position(c.Position), Micros(PortableTime(c.EventTime)),
		Text(c.Worker), Text(c.TraceID), int64(Int32(c.Attempt)), Retention(retention))
}

// PortableTime returns t, or the zero time if t is outside the years 1 to 9999, which all drivers can read back.
func PortableTime(t time.Time) time.Time {
	if y := t.UTC().Year(); y < 1 || y > 9999 {
		return time.Time{}
	}
	return t
}

// Claim implements driver.Store.Claim. run uses the caller's transaction. Claim tries to insert the key. If the key
// exists, it reads the row, and either reports a duplicate, a conflict or unfinished work, or replaces the row if that
// has expired. It starts over if another transaction changes the row in between.
//
// For a claimed key it also calls the function horizons to read the message's horizon, which records up to where the
// purge has deleted keys. Entry.Behind then says whether the message may have run before.
func Claim(ctx context.Context, d *Dialect, run Runner, horizons HorizonReader, c driver.Claim) (driver.Entry, error) {
	if err := d.Detect(ctx, run); err != nil {
		return driver.Entry{}, err
	}
	args := ClaimArgs(&c, partitions.Retention(&c))
	insert := statement(InsertClaim, args...).named(InsertKey)
	write := insert
	replaced := (*driver.Record)(nil)
	for range MaxRounds {
		var written int
		if err := run(ctx, write.Count(&written)); err != nil {
			return driver.Entry{}, err
		}
		if written == 1 && c.IsResent { // A message that a sender's repair has sent again must not run as a new one.
			return driver.Entry{}, driver.ErrResent
		}
		if written == 1 {
			// If the replaced row was that of an unfinished run, record its external calls and delete its steps.
			if err := d.EndReplaced(ctx, run, ClaimKey(&c), replaced); err != nil {
				return driver.Entry{}, err
			}
			behind, err := checkHorizon(ctx, run, horizons, &c, HorizonOf(replaced))
			return driver.Entry{Outcome: driver.FirstAttempt, Behind: behind}, err
		}
		row := new(Row)
		found := false
		if err := run(ctx, statement(SelectRow+` {latest}`, ClaimKey(&c).Args()...).ScanIfAny(&found, row.Dest()...)); err != nil {
			return driver.Entry{}, err
		}
		row.MessageKey = c.MessageKey
		switch {
		case !found: // It was deleted meanwhile.
			write = insert
			replaced = nil
		case row.Expired:
			write = statement(RenewClaim, args...)
			replaced = &row.Record
		case row.Status != driver.StatusDone: // Work that spans several transactions has not finished the key.
			return driver.Entry{}, row.LeasedError()
		default:
			return row.Entry(&c), nil
		}
	}
	return driver.Entry{}, ErrRowsChanging
}

// SaveResult implements driver.Store.SaveResult. run uses the caller's transaction. The error wraps driver.ErrNotFound
// if the key has no row.
func SaveResult(ctx context.Context, run Runner, consumer, key string, result []byte, opts []driver.ClaimOption) error {
	c, err := driver.NewClaim(consumer, key, opts...)
	if err != nil {
		return err
	}
	var n int
	if err := run(ctx, SetResult(StoredKey(c.Key), result).Count(&n)); err != nil || n > 0 {
		return err
	}
	// No row was changed. The key may still exist, because MySQL does not count a row that already has the value.
	if found, err := Exists(ctx, run, `from @inbox as i where `+IsKey+` {latest}`, StoredKey(c.Key).Args()...); err != nil || found {
		return err
	}
	return fmt.Errorf("the key of consumer %q: %w", consumer, driver.ErrNotFound)
}
