package sqlstore

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

// This file reads the rows of table inbox, which has one row for each claimed key, and stores results and notes with
// them.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {replan} and {force-index} only guide
// the planner. {filter X} is the condition X, for which PostgreSQL then uses no index.

// Parts of statements about row i of table inbox.
const (
	// IsKey selects the key $1 to $3.
	IsKey = `i.tenant = $1 and i.consumer = $2 and i.message_key = $3 {replan}`

	// IsExpired is true after the key's retention, unless a lease keeps the key.
	IsExpired = `(i.expires_at is not null and i.expires_at <= {now}
  and (i.status = 'done' or i.lease_until is null or i.lease_until <= {now}))`

	// RowColumns are the columns of a Row.
	RowColumns = recordColumns + `, ` + IsExpired + `, {micros i.lease_until - {now}}`

	recordColumns = `i.tenant, i.consumer, i.message_key, i.status, i.fingerprint, i.message_id, i.source, i.position,
  i.event_time, i.worker, i.trace_id, i.attempts, i.result, i.processed_at, i.expires_at, i.lease_until`
)

func recordDest(r *driver.Record) []any {
	return []any{
		&r.Tenant, &r.Consumer, &r.MessageKey, &r.Status, (*bytesColumn)(&r.Fingerprint), &r.MessageID, &r.Source,
		(*PositionColumn)(&r.Position), (*column.Time)(&r.EventTime), &r.Worker, &r.TraceID, &r.Attempts, (*bytesColumn)(&r.Result),
		(*column.Time)(&r.ProcessedAt), (*column.Time)(&r.ExpiresAt), (*column.Time)(&r.LeasedUntil),
	}
}

// Row is the row that a claim has found because its key already exists. Its MessageKey is in the stored form, in which
// a long key is shortened, until the store replaces it with the claim's full key.
type Row struct {
	driver.Record
	Expired   bool          // by the database's clock alone; a claim must use ExpiredFor
	LeaseLeft time.Duration // zero without a live lease
}

// Dest returns the arguments of Scan for RowColumns, followed by more.
func (r *Row) Dest(more ...any) []any {
	return append(append(recordDest(&r.Record), &r.Expired, (*durationColumn)(&r.LeaseLeft)), more...)
}

// ExpiredFor reports whether c may replace r: r has expired, and did so before the message of c began to wait (see
// catchup.go).
func (r *Row) ExpiredFor(c *driver.Claim) bool {
	return r.Expired && (c.WaitingSince.IsZero() || !r.ExpiresAt.After(c.WaitingSince))
}

// Entry returns the result of a claim that found r: a Conflict if the fingerprints differ, and otherwise a Replay (a
// duplicate).
func (r *Row) Entry(c *driver.Claim) driver.Entry {
	if Conflicts(c.Fingerprint, r.Fingerprint) {
		return driver.Entry{Outcome: driver.Conflict, Stored: &r.Record}
	}
	return driver.Entry{Outcome: driver.Replay, Stored: &r.Record}
}

// LeasedError returns the error for a claim that found r in progress.
func (r *Row) LeasedError() error { return &driver.LeasedError{Stored: &r.Record, Left: r.LeaseLeft} }

// Conflicts reports whether two fingerprints are both present and differ.
func Conflicts(a, b []byte) bool { return a != nil && b != nil && !bytes.Equal(a, b) }

// SetResult returns the statement that stores a result with a key.
func SetResult(k Key, result []byte) Statement {
	return statement(`update @inbox as i set result = $4 where `+IsKey, k.Args(result)...)
}

// Lookup implements [driver.Store]. It returns the key's row, or driver.ErrNotFound.
func (s *Store) Lookup(ctx context.Context, key driver.Key) (*driver.Record, error) {
	return call(ctx, s, ofConsumer("look up a key", key.Consumer), func(ctx context.Context) (*driver.Record, error) {
		if CheckKey(key) != nil {
			return nil, driver.ErrNotFound
		}
		r := new(driver.Record)
		err := s.readOne(ctx, statement(`select `+recordColumns+` from @inbox as i where `+IsKey, StoredKey(key).Args()...), recordDest(r)...)
		r.MessageKey = key.MessageKey
		return r, err
	})
}

// Find implements [driver.Inspector]. It finds a long key by its full text and by its stored form.
// It scans the whole table, because an index on the message key would slow down every claim.
func (s *Store) Find(ctx context.Context, messageKey string) ([]driver.Record, error) {
	if !Storable(messageKey) {
		return nil, nil
	}
	return call(ctx, s, "find a key", func(ctx context.Context) ([]driver.Record, error) {
		const find = `select ` + recordColumns + ` from @inbox as i where i.message_key in ($1, $2) order by i.consumer, i.tenant`
		first, second := keyForms(messageKey)
		records, err := Query(ctx, s.db.Read, statement(find, first, second), recordDest)
		for i := range records {
			records[i].MessageKey = messageKey
		}
		return records, err
	})
}

// SkipReason is the text of the reason that Ledger.Skipped has stored for row i of table inbox, or NULL.
const SkipReason = `{skipped i.result_meta}`

// keyNotes collects what a batch stores with its keys before it commits, see driver.BatchNotes.
type keyNotes []notedKeys

// notedKeys holds the keys that get the same note, in one UPDATE. They have the same tenant, so Citus can send that
// statement to one shard.
type notedKeys struct {
	keyNote
	keys []string
}

// keyNote is a value to store with keys of one tenant and consumer.
type keyNote struct {
	tenant, consumer string
	// assignment sets a column to the value $4.
	assignment, value string
}

func (n *keyNotes) skipped(k Key, reason string) {
	n.add(k, `result_meta = {json $4}`, jsonText(map[string]string{"skipped": column.Text(reason, maxText)}))
}

func (n *keyNotes) handledWith(k Key, names string) { n.add(k, `handled_with = $4`, names) }

func (n *keyNotes) continuedWith(k Key, names string) {
	n.add(k, `handled_with = case when handled_with = $4 then handled_with end`, names)
}

// add notes an assignment for the key k, and groups k with the other keys that get the same note.
func (n *keyNotes) add(k Key, assignment, value string) {
	note := keyNote{k.Tenant, k.Consumer, assignment, value}
	i := slices.IndexFunc(*n, func(g notedKeys) bool { return g.keyNote == note })
	if i < 0 {
		i = len(*n)
		*n = append(*n, notedKeys{keyNote: note})
	}
	(*n)[i].keys = append((*n)[i].keys, k.MessageKey)
}

// statements returns the writes that store the notes.
func (n keyNotes) statements() (writes []Statement) {
	// isListed matches the keys in the list $3. On PostgreSQL, {found-by} looks each of them up in the primary key,
	// whatever the statistics say.
	const isListed = `{found-by from {list $3 k text} as t cross join lateral (
  select ctid from @inbox where tenant = $1 and consumer = $2 and message_key = t.k offset 0) as f}
{filter i.tenant = $1 and i.consumer = $2 and i.message_key {in-texts $3}} {replan}`
	for _, g := range n {
		update := `update @inbox as i {force-index primary} set ` + g.assignment + ` where `
		if len(g.keys) == 1 {
			writes = append(writes, statement(update+IsKey, g.tenant, g.consumer, g.keys[0], g.value))
			continue
		}
		writes = append(writes, statement(update+isListed, g.tenant, g.consumer, TextList(g.keys), g.value))
	}
	return writes
}
