package sqlstore

import (
	"context"
	"database/sql"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
)

const (
	// longestRollout is how long an old name may go on starting beside a new one. After that it is another subscriber.
	longestRollout = 24 * time.Hour
	// clockStep is the precision of first_seen_at on SQLite.
	clockStep = time.Millisecond
	// The history reads sampledKeys at both ends of the keys of sampledTenants, for each of the newest older names.
	sampledKeys, sampledTenants = 100, 3

	// selectOlderNames leaves out a name whose keys from before the first start of $1 have all expired.
	selectOlderNames = `select o.consumer, n.first_seen_at from @inbox_consumers as n
join @inbox_consumers as o on o.key_definition = n.key_definition and o.consumer <> n.consumer and o.first_seen_at <= n.first_seen_at
where n.consumer = $1 and o.last_seen_at <> {time cast($2 as bigint)} and n.first_seen_at > o.last_seen_at - {interval $3}
  and (o.retention_us is null or n.first_seen_at > {now} - {interval o.retention_us})
order by o.first_seen_at desc limit 20`

	selectSourcesRead = `select source from @inbox_horizons where consumer = $1 and source <> '' order by source limit 10000`
)

// NameHistory implements [driver.NameHistorian].
func (s *Store) NameHistory(ctx context.Context, name string) (driver.NameHistory, error) {
	type olderName struct {
		name   string
		before time.Time // the first start of the newer name
	}
	return call(ctx, s, ofConsumer("look for a former name", name), func(ctx context.Context) (history driver.NameHistory, err error) {
		query := statement(selectOlderNames, name, driver.RetiredAt.UnixMicro(), longestRollout.Microseconds())
		all, err := Query(ctx, s.db.Read, query, func(o *olderName) []any { return []any{&o.name, (*column.Time)(&o.before)} })
		if err != nil {
			return history, err
		}
		for _, older := range all {
			keys, err := s.sampleKeys(ctx, older.name, older.before.Add(clockStep))
			if err != nil {
				return history, err
			}
			if len(keys) == 0 { // The names have started together.
				continue
			}
			sources, err := s.sourcesRead(ctx, older.name)
			if err != nil {
				return history, err
			}
			history.Older = append(history.Older, driver.OlderName{Name: older.name, Traces: slices.Concat(keys, sources)})
		}
		if len(history.Older) > 0 {
			history.Own, err = s.sourcesRead(ctx, name)
		}
		return history, err
	})
}

// sourcesRead misses the sources whose messages have neither a position nor a time.
func (s *Store) sourcesRead(ctx context.Context, name string) ([]driver.NameTrace, error) {
	return Query(ctx, s.db.Read, statement(selectSourcesRead, name), func(t *driver.NameTrace) []any { return []any{&t.Source} })
}

// sampleKeys returns some unexpired keys that were stored before a time.
func (s *Store) sampleKeys(ctx context.Context, name string, before time.Time) (traces []driver.NameTrace, err error) {
	db := s.db
	tenants := sampledTenants
	if db.Dialect().IsCitus() {
		tenants = 1 // A search for more would read all keys.
	}
	scopes, err := db.Dialect().FindScopes(ctx, s.readByIndex, "inbox", KeyRange{Consumer: name, To: string(utf8.MaxRune)}, tenants)
	if err != nil {
		return nil, err
	}
	keep := func(rows Rows) error {
		var source sql.NullString
		var key string
		var processed time.Time
		var isExpired bool
		err := rows.Scan(&source, &key, (*column.Time)(&processed), &isExpired)
		if processed.Before(before) && !isExpired {
			traces = append(traces, driver.NameTrace{Source: source.String, Key: key})
		}
		return err
	}
	const keys = `select i.source, i.message_key, i.processed_at, ` + IsExpired + ` from @inbox as i {force-index primary} where i.tenant = $1 and i.consumer = $2`
	for _, scope := range scopes[:min(len(scopes), tenants)] {
		first := statement(keys+` order by i.message_key limit $3`, scope.Tenant, name, sampledKeys).Each(keep)
		last := statement(keys+` order by i.message_key desc limit $3`, scope.Tenant, name, sampledKeys).Each(keep)
		if err := s.readByIndex(ctx, first, last); err != nil {
			return nil, err
		}
	}
	return traces, nil
}

// readByIndex is DB.Read for queries that must use an index even if the statistics are stale.
func (s *Store) readByIndex(ctx context.Context, queries ...Statement) error {
	if s.db.Dialect().isPostgres() {
		queries = append([]Statement{statement(`{keep-plan}`).named(SetPlanner)}, queries...)
	}
	return s.db.Read(ctx, queries...)
}
