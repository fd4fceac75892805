package drivertest_test

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
)

// purgeMutant is what a mutantStore does wrongly with expired keys.
type purgeMutant struct {
	step     func(ctx context.Context, m *mutantStore, r driver.PurgeRequest) (driver.PurgeStep, error)
	horizons func(all []inbox.Horizon) []inbox.Horizon
	// began and committed are SQL that is run after each Begin and Commit.
	began, committed string

	outside func(ctx context.Context, sql string) error // of the fixture
}

func (m *mutantStore) Purge(ctx context.Context, r driver.PurgeRequest) (driver.PurgeStep, error) {
	if m.purge.step == nil {
		return m.store.Purge(ctx, r)
	}
	return m.purge.step(ctx, m, r)
}

func (m *mutantStore) Horizons(ctx context.Context, consumer string) ([]inbox.Horizon, error) {
	all, err := m.store.Horizons(ctx, consumer)
	if m.purge.horizons != nil {
		all = m.purge.horizons(all)
	}
	return all, err
}

// purgeMutants are stores that forget too much, too early or without a word.
func purgeMutants() map[string]mutant {
	steps := func(change func(r *driver.PurgeRequest)) mutantStore {
		return mutantStore{purge: purgeMutant{step: func(ctx context.Context, m *mutantStore, r driver.PurgeRequest) (driver.PurgeStep, error) {
			change(&r)
			return m.store.Purge(ctx, r)
		}}}
	}
	also := func(sql string) mutantStore {
		return mutantStore{purge: purgeMutant{step: func(ctx context.Context, m *mutantStore, r driver.PurgeRequest) (driver.PurgeStep, error) {
			step, err := m.store.Purge(ctx, r)
			return step, errors.Join(err, m.purge.outside(ctx, sql))
		}}}
	}
	behind := func(say func(e *inbox.Entry)) mutantStore {
		return with(mutantBatch{entries: func(es []inbox.Entry) []inbox.Entry {
			for i := range es {
				if es[i].Claimed() {
					say(&es[i])
				}
			}
			return es
		}})
	}
	return map[string]mutant{
		"purges nothing": {mutantStore{purge: purgeMutant{step: func(context.Context, *mutantStore, driver.PurgeRequest) (driver.PurgeStep, error) {
			return driver.PurgeStep{Wait: -1}, nil
		}}}, []string{"purge what is past its window", "purge in small steps", "purge raises the horizon before it deletes", "horizons only rise", "behind the horizon"}},
		"purges at once":           {steps(func(r *driver.PurgeRequest) { r.Grace = 0 }), []string{"purge raises the horizon before it deletes"}},
		"purges without a limit":   {steps(func(r *driver.PurgeRequest) { r.Limit = 1000 }), []string{"purge in small steps"}},
		"purges with everybody":    {steps(func(r *driver.PurgeRequest) { r.Worker = "" }), []string{"one purger at a time"}},
		"purges what is in work":   {also("delete from inbox where status = 'processing'"), []string{"purge what is past its window"}},
		"purges within the window": {also("delete from inbox where expires_at < clock_timestamp() + interval '2 hours'"), []string{"purge what is past its window"}},
		"purges what is kept":      {also("delete from inbox where expires_at is null"), []string{"purge what is past its window"}},
		"purges without a mark": {mutantStore{purge: purgeMutant{step: func(ctx context.Context, m *mutantStore, _ driver.PurgeRequest) (driver.PurgeStep, error) {
			return driver.PurgeStep{Wait: -1}, m.purge.outside(ctx, "delete from inbox where expires_at <= clock_timestamp()")
		}}}, []string{"purge of an expiry that was changed", "behind the horizon", "new and known partitions"}},
		"purges keys dated ahead": {also("delete from inbox where event_time > clock_timestamp()"), []string{"message dated ahead"}},
		"records future times":    {also("update inbox_horizons set event_time = '2100-01-01'"), []string{"message dated ahead", "horizon in the future"}},
		"waits for rows":          {also("set local lock_timeout = '1s'; update inbox set worker = worker"), []string{"purge skips locked rows"}},
		"horizons fall":           {also("update inbox_horizons set position = position - 1"), []string{"horizons only rise", "purge what is past its window"}},
		"hides horizons":          {mutantStore{purge: purgeMutant{horizons: func([]inbox.Horizon) []inbox.Horizon { return nil }}}, []string{"purge what is past its window", "partitions of a new consumer"}},
		"nobody behind":           {behind(func(e *inbox.Entry) { e.Behind = nil }), []string{"behind the horizon", "new and known partitions", "expired row is its own horizon", "expired row survives a claim given up"}},
		"everybody behind": {behind(func(e *inbox.Entry) { e.Behind = &inbox.Horizon{} }), []string{
			"nothing purged, nothing refused", "partitions of a new consumer", "parked messages have no horizon", "expiry edge", "re-created topic",
		}},
		"always looks": {asks(func(_ []driver.Claim, o *driver.BeginOptions) { o.IgnoreHorizon = false }), []string{"behind the horizon"}},
		"forgets what it meets": {mutantStore{purge: purgeMutant{began: "delete from inbox_horizons where position is null and source <> ''"}},
			[]string{"new and known partitions", "partitions of a new consumer"}},
		"loses expired rows": {mutantStore{purge: purgeMutant{committed: "delete from inbox where expires_at <= clock_timestamp()"}},
			[]string{"expired row survives a claim given up", "expired row is its own horizon"}},
		"changes expired rows": {mutantStore{purge: purgeMutant{committed: "update inbox set attempts = attempts + 1 where expires_at <= clock_timestamp()"}},
			[]string{"expired row survives a claim given up"}},
		"loses what it replaces": {mutantStore{purge: purgeMutant{committed: "update inbox_horizons set position = null"}},
			[]string{"expired row of another partition", "conflict with a reused key"}},
		"runs replays at the edge": {says(inbox.Replay, inbox.FirstAttempt), []string{"expiry edge"}},
		"owners are never behind": {mutantStore{own: func(ctx context.Context, s store, tx pgx.Tx, consumer, key string, opts []inbox.ClaimOption) (inbox.Entry, error) {
			e, err := s.Claim(ctx, tx, consumer, key, opts...)
			e.Behind = nil
			return e, err
		}}, []string{"behind the horizon in the caller's transaction"}},
	}
}

// begins is Begin of a store with SQL after it.
func (m *mutantStore) begins(ctx context.Context, cs []driver.Claim, o driver.BeginOptions) (batch, error) {
	b, err := m.store.Begin(ctx, cs, o)
	if m.purge.began == "" && m.purge.committed == "" {
		return b, err
	}
	if err == nil && m.purge.began != "" {
		err = m.purge.outside(ctx, m.purge.began)
	}
	if err != nil {
		return nil, err
	}
	return &mutantBatch{batch: b, commit: func(ctx context.Context, b batch) error {
		err := b.Commit(ctx)
		if err == nil && m.purge.committed != "" {
			err = m.purge.outside(ctx, m.purge.committed)
		}
		return err
	}}, nil
}
