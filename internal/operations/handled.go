package operations

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// HandledKey is a key that HandledKeys has found. Its MessageKey is in the stored form, and it has no Result.
type HandledKey struct {
	inbox.Record
	// Skipped is the reason if the handler returned inbox.Skip.
	Skipped string
}

// HandledKeys calls each for the stored keys that a consumer has handled from since up to, but not including, before. Their order
// is undefined. It stops at the first error of each, and returns that. each must not use the database.
//
// In a large inbox it reads the rows that expire no earlier than a key of that period. So its cost grows with the traffic since
// then. It reads the whole inbox if the consumer keeps keys for ever, or has none from before the period. It allows for a
// change of the consumer's retention, but can miss keys if that was shorter in the period than both before and after it.
func (a *Admin) HandledKeys(ctx context.Context, consumer string, since, before time.Time, each func(*HandledKey) error) error {
	if err := a.handledKeys(ctx, consumer, since, before, each); err != nil {
		return fmt.Errorf("inboxadmin: list the handled keys of consumer %q: %w", consumer, err)
	}
	return nil
}

func (a *Admin) handledKeys(ctx context.Context, consumer string, since, before time.Time, each func(*HandledKey) error) error {
	if err := cmp.Or(driver.CheckConsumer(consumer), a.detectCitus(ctx)); err != nil {
		return err
	}
	firstExpiry, err := a.firstExpiry(ctx, consumer, since)
	if err != nil {
		return err
	}
	from := `@inbox as i where`
	args := []any{consumer, since, before}
	if !firstExpiry.IsZero() {
		from = `@inbox as i {indexed-by inbox_expiry} where i.expires_at >= $4 and`
		args = append(args, firstExpiry)
	}
	query := `select i.tenant, i.message_key, i.fingerprint, i.message_id, i.source, i.position, i.event_time, i.worker, i.trace_id, i.attempts,
  i.processed_at, i.expires_at, coalesce(` + sqlstore.SkipReason + `, '')
from ` + from + ` {filter i.consumer = $1 and i.status = 'done' and i.processed_at >= $2 and i.processed_at < $3} {replan}`
	return a.query(ctx, query, func(rows sqlstore.Rows) error {
		var k HandledKey
		k.Consumer = consumer
		k.Status = driver.StatusDone
		err := rows.Scan(&k.Tenant, &k.MessageKey, &k.Fingerprint, &k.MessageID, &k.Source, (*sqlstore.PositionColumn)(&k.Position),
			(*column.Time)(&k.EventTime), &k.Worker, &k.TraceID, &k.Attempts, (*column.Time)(&k.ProcessedAt), (*column.Time)(&k.ExpiresAt), &k.Skipped)
		if err != nil || column.IsAlias(k.Worker) {
			return err
		}
		return each(&k)
	}, args...)
}

const (
	// smallInbox is the number of rows up to which HandledKeys reads them all.
	smallInbox = 5000
	// retentionSample is how many keys show the retention of their time. A single one may be dated ahead, and so expire later.
	retentionSample = 50
)

// firstExpiry returns a time before which no key expires that was handled since a time. It returns zero if all rows must be read.
//
// The time of handling has no index, but a key expires no earlier than its retention after it. There is no upper bound,
// because the retention of a message that is dated ahead starts at its event time.
//
// The retention may have been shorter then. For example, it is 7 days, and the period began on the 10th. The keys that expire just
// before the 17th show a retention of 2 days, so the bound moves to the 12th. If those before the 12th show 2 days too, it stays.
func (a *Admin) firstExpiry(ctx context.Context, consumer string, since time.Time) (time.Time, error) {
	var isSmall bool
	var retention int64
	err := a.read(ctx, statement(`select not exists (select 1 from @inbox limit 1 offset $1)`, smallInbox).Scan(&isSmall),
		statement(`select coalesce(retention_us, 0) from @inbox_consumers where consumer = $1`, consumer).Scan(&retention))
	if err != nil || isSmall || retention <= 0 {
		return time.Time{}, err
	}
	for {
		bound := since.Add(time.Duration(retention)*time.Microsecond - expirySlack)
		shown, err := sqlstore.Query(ctx, a.read, statement(`select {micros i.expires_at - i.processed_at} from @inbox as i {indexed-by inbox_expiry}
where {filter i.consumer = $1 and i.status = 'done'} {replan} and i.expires_at < $2 order by i.expires_at desc limit $3`, consumer, bound, retentionSample),
			func(microseconds *int64) []any { return []any{microseconds} })
		if err != nil || len(shown) == 0 { // The earlier keys may have no expiry.
			return time.Time{}, err
		}
		shortest := slices.Min(shown)
		if isUnchanged := shortest > retention-expirySlack.Microseconds(); isUnchanged {
			return bound, nil
		}
		retention = shortest
	}
}
