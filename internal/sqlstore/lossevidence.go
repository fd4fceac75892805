package sqlstore

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/partitions"
)

// This file implements driver.LossEvidence.

func (c checkpoints) Peek(ctx context.Context, claims []driver.Claim) ([]driver.Entry, error) {
	if len(claims) == 0 {
		return nil, nil
	}
	return call(ctx, c.store, "look for lost keys", func(ctx context.Context) ([]driver.Entry, error) {
		entries, _, err := peekOutcomes(ctx, c.readPrimary, claims)
		return entries, err
	})
}

func (c checkpoints) ErasedWithin(ctx context.Context, consumer string, age time.Duration) (bool, error) {
	return call(ctx, c.store, ofConsumer("look for an erasure", consumer), func(ctx context.Context) (bool, error) {
		return exists(ctx, c.readPrimary, `from @inbox_actions where action in ('forget', 'forget keys', 'undo')
  and (consumer = $1 or consumer = '') and acted_at >= {now} - {interval $2}`, consumer, age.Microseconds())
	})
}

// OlderRows needs no index: either the tables were just emptied, or nearly every row matches.
func (c checkpoints) OlderRows(ctx context.Context, age time.Duration) (driver.OlderRows, error) {
	return call(ctx, c.store, "look for old rows", func(ctx context.Context) (older driver.OlderRows, err error) {
		has := func(tableAndTime string, found *bool) Statement {
			return statement(`select 1 from `+tableAndTime+` < {start} - {interval $1} limit 1`, age.Microseconds()).ScanIfAny(found, new(int))
		}
		err = c.readPrimary(ctx, has(`@inbox_checkpoints where saved_at`, &older.Checkpoints), has(`@inbox where processed_at`, &older.Keys),
			has(`@inbox_consumers where first_seen_at`, &older.Consumers))
		return older, err
	})
}

func (c checkpoints) Readers(ctx context.Context, sources []string) (map[string][]string, error) {
	return call(ctx, c.store, "read the consumers of sources", func(ctx context.Context) (map[string][]string, error) {
		query := statement(`select h.consumer, h.source from @inbox_horizons as h where h.source {in-texts $1}`, TextList(sources))
		rows, err := Query(ctx, c.readPrimary, query, func(p *partitions.Partition) []any { return []any{&p.Consumer, &p.Source} })
		readers := map[string][]string{}
		for _, p := range rows {
			readers[p.Source] = append(readers[p.Source], p.Consumer)
		}
		return readers, err
	})
}
