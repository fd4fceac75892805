package inboxsql

import (
	"context"
	"fmt"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
	"github.com/ackafter/ackafter/internal/sqlstore/partitions"
)

// registerPartitions gives a horizon to the partitions that this process has not seen yet. It commits
// that before the batch begins. On SQLite, the caller holds the writer slot.
func (s *Store) registerPartitions(ctx context.Context, cs []dialect.Claim, o driver.BeginOptions, deadline time.Time) error {
	missing := s.newPartitions(cs, o)
	if len(missing) == 0 {
		return nil
	}
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if err := s.dialect.Write(limited, s.db, sqlstore.RegisterPartitions(missing)); err != nil {
		// pgdriver's socket can time out before the context does.
		if !time.Now().Before(deadline) && ctx.Err() == nil {
			err = fmt.Errorf("%w: %w", driver.ErrInFlight, err)
		}
		return fmt.Errorf("record source partitions: %w", s.dialect.Explain(ctx, s.db, wrapIfConnLost(err)))
	}
	s.partitions.Add(missing)
	return nil
}

func (s *Store) newPartitions(cs []dialect.Claim, o driver.BeginOptions) []partitions.Partition {
	if o.IgnoreHorizon {
		return nil
	}
	return s.partitions.Missing(len(cs), func(i int) *driver.Claim { return &cs[i].Claim })
}

// checkHorizons sets Entry.Behind. It must follow the claims, see sqlstore's horizon.go.
func (b *batch) checkHorizons(ctx context.Context) error {
	if b.options.IgnoreHorizon || b.leases > 0 { // A claim that was taken over continues its work.
		return nil
	}
	var checked []*driver.Claim
	for i := range b.claims {
		if c := &b.claims[i]; sqlstore.NeedsHorizon(&c.Claim, &b.entries[c.Entry]) {
			checked = append(checked, &c.Claim)
		}
	}
	horizons, err := b.readHorizons(ctx, checked)
	for i := range b.claims {
		c := &b.claims[i]
		horizons.SetBehind(&b.entries[c.Entry], &c.Claim, sqlstore.HorizonOf(b.replaced[c.Entry]))
	}
	return err
}

func (b *batch) readHorizons(ctx context.Context, claims []*driver.Claim) (sqlstore.HorizonSet, error) {
	if b.session.preview != nil {
		return b.session.preview.Horizons(ctx, claims)
	}
	return sqlstore.ReadHorizons(ctx, b.store.runner(b.session.own), claims)
}

// recordReplaced records the expired rows that the kept claims have replaced, in horizons and notices.
func (b *batch) recordReplaced(ctx context.Context) error {
	replacements := sqlstore.Replacements{ForLease: b.startLease != nil}
	for i := range b.claims {
		c := &b.claims[i]
		replaced := b.replaced[c.Entry]
		if replaced == nil || !b.done[c.Entry] {
			continue
		}
		replacements.Add(&c.Claim, sqlstore.HorizonOf(replaced))
		if err := b.store.sql.EndReplaced(ctx, b.exec, c.Stored, replaced); err != nil {
			return err
		}
	}
	return b.exec(ctx, replacements.Statements()...)
}

const restoreRow = `update @inbox as i set status = $4, fingerprint = $5, message_id = $6, source = $7, position = $8,
	event_time = {time $9}, worker = $10, trace_id = $11, attempts = $12, result = $13,
	processed_at = {time $14}, expires_at = {time $15}, lease_until = null
	where ` + sqlstore.IsKey

// releaseClaims deletes the rows of claims. If a claim replaced an expired row, it restores that row,
// so that the old message does not count as new.
func (b *batch) releaseClaims(ctx context.Context, cs []dialect.Claim) error {
	if b.leases > 0 {
		return nil // The claim was taken over, and its row is unchanged.
	}
	var inserted []dialect.Claim
	for _, c := range cs {
		r := b.replaced[c.Entry]
		if r == nil {
			inserted = append(inserted, c)
			continue
		}
		args := c.Stored.Args(string(r.Status), r.Fingerprint, r.MessageID, r.Source, sqlstore.Position(r.Position), sqlstore.Micros(r.EventTime),
			r.Worker, r.TraceID, r.Attempts, r.Result, sqlstore.Micros(r.ProcessedAt), sqlstore.Micros(r.ExpiresAt))
		if err := b.exec(ctx, sqlstore.Statement{SQL: restoreRow, Args: args}); err != nil {
			return err
		}
	}
	return b.session.tx.Drop(ctx, inserted)
}
