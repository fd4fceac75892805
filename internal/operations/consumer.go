package operations

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/cron"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// This file lists, checks and retires consumers. The type Admin is declared in admin.go.

// Consumer is the registration that a consumer stored when it started.
type Consumer struct {
	Name string
	// KeyDefinition is the canonical text of its key function, see keyfunc.Parse.
	KeyDefinition string
	// Retention is how long it keeps keys. Negative: forever.
	Retention time.Duration
	// LastSeen is when one of its processes last started or stopped. In Stats, heartbeats count too.
	LastSeen time.Time
	// Retired means that no process has started or stopped since Admin.RetireConsumer, which clears LastSeen.
	Retired bool
}

// Consumers returns the consumers that have run with this database, ordered by name. It leaves out the
// old names of renamed ones.
func (a *Admin) Consumers(ctx context.Context) ([]Consumer, error) {
	var all []Consumer
	err := a.query(ctx, `select consumer, key_definition, coalesce(retention_us, -1), last_seen_at from @inbox_consumers order by consumer`,
		func(rows sqlstore.Rows) error {
			var c Consumer
			var microseconds int64
			err := rows.Scan(&c.Name, &c.KeyDefinition, &microseconds, (*column.Time)(&c.LastSeen))
			c.Retention = time.Duration(microseconds) * time.Microsecond
			if driver.IsRetired(c.LastSeen) { // A special time in this column marks a retired consumer.
				c.Retired = true
				c.LastSeen = time.Time{}
			}
			if _, renamed := driver.RenamedTo(c.KeyDefinition); !renamed {
				all = append(all, c)
			}
			return err
		})
	if err != nil {
		return nil, fmt.Errorf("inboxadmin: list the consumers: %w", err)
	}
	return all, nil
}

// CheckConsumer returns nil if a consumer has run with this database, or has keys or parked messages in it. Otherwise the
// error wraps inbox.ErrNotFound and lists the consumers that have run. For an unknown name it costs as much as Search.
func (a *Admin) CheckConsumer(ctx context.Context, name string) error {
	unknown := a.requireConsumer(ctx, name)
	if !errors.Is(unknown, inbox.ErrNotFound) {
		return unknown
	}
	for _, table := range []string{"inbox_parked", "inbox"} { // Store.Claim needs no registration.
		if used, err := a.findScopes(ctx, table, inbox.Key{Consumer: name}, 1); err != nil || len(used) > 0 {
			return err
		}
	}
	return unknown
}

// requireConsumer returns an error unless the consumer has run with this database.
func (a *Admin) requireConsumer(ctx context.Context, name string) error {
	all, err := a.Consumers(ctx)
	if err != nil {
		return err
	}
	var known []string
	for _, c := range all {
		if c.Name == name {
			return nil
		}
		known = append(known, strconv.Quote(c.Name))
	}
	return &unknownConsumerError{name, known}
}

// unknownConsumerError says that a consumer has never run with this database. It matches inbox.ErrNotFound.
type unknownConsumerError struct {
	name  string
	known []string // quoted
}

func (e *unknownConsumerError) Error() string {
	if len(e.known) == 0 {
		return fmt.Sprintf("no such consumer %q: no consumer has run with this database", e.name)
	}
	return fmt.Sprintf("no such consumer %q: the consumers of this database are %s", e.name, strings.Join(e.known, ", "))
}

func (e *unknownConsumerError) Is(target error) bool { return target == inbox.ErrNotFound }

// HasTenants reports whether a consumer has an unexpired key with a tenant.
func (a *Admin) HasTenants(ctx context.Context, consumer string) (bool, error) {
	return a.store.FindKey(ctx, consumer, driver.WithTenants, func(driver.StoredKey) bool { return true })
}

// IsKeyedJob reports whether a consumer has run as a job with a Key, or as a schedule.
func (a *Admin) IsKeyedJob(ctx context.Context, name string) (bool, error) {
	bindings, err := a.store.Bindings(ctx, driver.Registrant{Consumer: name})
	return slices.ContainsFunc(bindings, func(b driver.StoredBinding) bool { return b.Kind == driver.BindsJobKey }), err
}

// RetireConsumer implements inboxadmin.Admin.RetireConsumer.
func (a *Admin) RetireConsumer(ctx context.Context, name string) (changed bool, err error) {
	if changed, err = a.retire(ctx, name); err != nil {
		return false, fmt.Errorf("inboxadmin: retire consumer %q: %w", name, err)
	}
	return changed, nil
}

// inUseError says why a consumer cannot be retired yet. It matches inbox.ErrInFlight.
type inUseError string

func (e inUseError) Error() string        { return string(e) }
func (e inUseError) Is(target error) bool { return target == inbox.ErrInFlight }

// retire marks a consumer as no longer used. It deletes the consumer's heartbeats, its progress, its schedule, and its
// bindings (the records of which groups and queues it owns). It fails while the consumer has a live instance or pending messages.
// changed is false if the consumer was already retired.
func (a *Admin) retire(ctx context.Context, name string) (changed bool, err error) {
	if err := a.requireConsumer(ctx, name); err != nil {
		return false, err
	}
	stats, err := a.readStates(ctx, name)
	if err != nil || stats.States[name].State == driver.Retired {
		return false, err
	}
	for _, c := range stats.Consumers {
		if c.Instances > 0 {
			return false, inUseError("it has a live instance: stop it; after a crash, wait " + driver.InstanceTimeout.String())
		}
	}
	if err := a.requireDrained(ctx, name); err != nil {
		return false, err
	}
	// driver.RetiredAt in last_seen_at marks the name as retired. A process that starts meanwhile stores its
	// heartbeats again, and they take precedence over that value.
	args := []any{name}
	writes := []sqlstore.Statement{
		{SQL: `delete from @inbox_runs where consumer = $1`, Args: args},
		{SQL: `update @inbox_consumers set last_seen_at = $2, caught_up_at = null where consumer = $1`, Args: []any{name, driver.RetiredAt}},
		{SQL: `delete from @inbox_instances where consumer = $1`, Args: args},
		{SQL: `delete from @inbox_bindings where consumer = $1 and kind in ($2, $3)`, Args: []any{name, string(driver.BindsGroup), string(driver.BindsQueue)}},
	}
	if definition, err := a.store.KeyDefinition(ctx, name); err != nil {
		return false, err
	} else if definition == cron.Key.Definition() {
		writes = append(writes, statement(`delete from @inbox_schedules where name = $1`, name))
	}
	action := PastAction{Action: "retire", Consumer: name}
	return a.writeAction(ctx, &action, func(run sqlstore.Runner) (bool, error) { return true, run(ctx, writes...) })
}

// requireDrained fails while messages, jobs or timers wait for a consumer. A retired consumer does not keep its keys for the
// duplicates among them.
func (a *Admin) requireDrained(ctx context.Context, name string) error {
	const showJobs = "jobs or timers wait for it: let them run, or remove them; `ackafter outbox list` and `ackafter timer list` show them"
	for _, waiting := range []struct{ rows, of, advice string }{
		{`@inbox_parked as p where p.consumer = $1 and ` + sqlstore.IsPending, name, "parked messages wait for it: run or discard them; `ackafter dead list --all` shows them"},
		{`@inbox_scheduled where destination = $1`, driver.JobDestination(name), showJobs},
		{`@inbox_outbox where destination = $1`, driver.JobDestination(name), showJobs},
	} {
		found, err := sqlstore.Exists(ctx, a.read, `from `+waiting.rows, waiting.of)
		if err != nil {
			return err
		}
		if found {
			return inUseError(waiting.advice)
		}
	}
	return nil
}
