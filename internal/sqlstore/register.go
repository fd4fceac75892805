package sqlstore

import (
	"context"
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/schema/migrate"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/migrations"
)

// CheckVersion returns an error unless this release can use the tables, see driver.Store.Check.
func CheckVersion(ctx context.Context, run Runner) error {
	return requireVersion(ctx, run, migrations.MinVersion)
}

// requireVersion returns an error unless migration need has run and this release can use the tables.
func requireVersion(ctx context.Context, run Runner, need int) error {
	var have migrate.TableVersion
	var found bool
	if err := run(ctx, statement(migrate.VersionQuery("@inbox_schema")).ScanIfAny(&found, &have.Breaking, &have.Applied)); err != nil {
		return err
	}
	err := have.Require(need)
	if !found {
		return fmt.Errorf("the table inbox_schema exists, but is empty or row-level security hides its row, so it seems that %w: %w", driver.ErrNoSchema, err)
	}
	return err
}

// callSince is call for statements on the tables of a migration that may not have run. Consumers and relays poll
// such tables, and a failing statement would fill the server's log.
func callSince[T any](ctx context.Context, s *Store, version int, op, feature string, fn func(ctx context.Context) (T, error)) (T, error) {
	return call(ctx, s, op, func(ctx context.Context) (result T, err error) {
		isKnown := s.applied.Load() >= int64(version)
		if !isKnown {
			if err := RequireMigration(ctx, s.db.Read, version, feature); err != nil {
				return result, err
			}
			s.applied.Store(int64(version))
		}
		if result, err = fn(ctx); err == nil {
			return result, nil
		}
		s.applied.Store(0) // The migration may have been undone.

		// SQLite has no error code for a missing table.
		mayLackTable := sqlstate.Is(err, sqlstate.UndefinedTable) || s.db.Dialect().Embedded
		if isKnown && mayLackTable {
			if undone := RequireMigration(ctx, s.db.Read, version, feature); errors.Is(undone, driver.ErrSchemaVersion) {
				return result, undone
			}
		}
		return result, err
	})
}

// RequireMigration returns an error that names the feature and wraps driver.ErrSchemaVersion, unless its migration has run.
func RequireMigration(ctx context.Context, run Runner, version int, feature string) error {
	err := requireVersion(ctx, run, version)
	if v, ok := errors.AsType[*driver.SchemaVersionError](err); ok && v.Have < v.Need {
		return fmt.Errorf("%s needs migration %d: %w", feature, v.Need, err)
	}
	return err
}

// registerConsumer changes no row if another definition than $2 or $4 is stored.
const registerConsumer = `insert into @inbox_consumers as c (consumer, key_definition, retention_us, first_seen_at, last_seen_at)
values ($1, $2, $3, {now}, {now})
on conflict (consumer) do update
set key_definition = excluded.key_definition, retention_us = excluded.retention_us, last_seen_at = excluded.last_seen_at
where c.key_definition in (excluded.key_definition, nullif($4, ''))`

const selectKeyDefinition = `select key_definition from @inbox_consumers where consumer = $1`

// Register implements [driver.Store].
func (s *Store) Register(ctx context.Context, r driver.Registration) error {
	stored, err := call(ctx, s, fmt.Sprintf("register consumer %q", r.Consumer), func(ctx context.Context) (stored string, err error) {
		// The repair comes first, because it needs the previous retention.
		if err := repairHorizons(ctx, s.db.Read, s.write); err != nil && !sqlstate.Is(err, sqlstate.InsufficientPrivilege) {
			return "", err
		}
		// The upsert locks the row even if it changes nothing, so the query finds it.
		err = s.write(ctx,
			statement(registerConsumer, r.Consumer, r.KeyDefinition, Retention(r.Retention), r.Replaces).named(RegisterConsumer),
			statement(selectKeyDefinition, r.Consumer).Scan(&stored))
		if err == nil && r.Identity != nil {
			err = s.readIdentity(ctx, r.Identity)
		}
		return stored, err
	})
	if err == nil && stored != r.KeyDefinition {
		return &driver.KeyDefinitionError{Consumer: r.Consumer, Stored: stored, Now: r.KeyDefinition}
	}
	return err
}

// KeyDefinition implements [driver.Peeker].
func (s *Store) KeyDefinition(ctx context.Context, consumer string) (string, error) {
	return call(ctx, s, ofConsumer("key definition", consumer), func(ctx context.Context) (definition string, err error) {
		err = s.readOne(ctx, statement(selectKeyDefinition, consumer), &definition)
		return definition, err
	})
}
