package sqlstore

import (
	"context"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// checkpointGrants has a statement for each privilege, which needs no other one.
var checkpointGrants = []struct{ name, sql string }{
	{"select on inbox_checkpoints", `select name from @inbox_checkpoints where false`},
	{"insert on inbox_checkpoints", `insert into @inbox_checkpoints (name, position, saved_at) values ('', 0, {now})`},
	{"update on inbox_checkpoints", `update @inbox_checkpoints set position = 0 where false`},
	{"delete on inbox_checkpoints", `delete from @inbox_checkpoints where false`},
	{"select on inbox_losses", `select id from @inbox_losses where false`},
	{"insert on inbox_losses", `insert into @inbox_losses (id, consumer, found_at, report) values ('', '', {now}, '')`},
	{"update on inbox_losses", `update @inbox_losses set consumer = '' where false`},
	{"delete on inbox_losses", `delete from @inbox_losses where false`},
}

// MissingGrants implements health.GrantChecker. EXPLAIN checks the privileges of a statement without running it. MySQL's
// catalog would not show those that come from a role.
func (c checkpoints) MissingGrants(ctx context.Context) (missing []string, err error) {
	if c.store.db.Dialect().Embedded {
		return nil, nil
	}
	err = c.call(ctx, "check the grants for checkpoints", func(ctx context.Context) error {
		missing = nil
		for _, grant := range checkpointGrants {
			switch err := c.store.db.Read(ctx, statement(`explain `+grant.sql)); {
			case sqlstate.IsDenied(err):
				missing = append(missing, grant.name)
			case err != nil:
				return err
			}
		}
		return nil
	})
	if len(missing) == len(checkpointGrants) {
		return []string{"every grant on inbox_checkpoints and inbox_losses"}, err
	}
	return missing, err
}

// selectGrants is true for a missing table, which callSince notices without a failing statement.
const selectGrants = `select (has_table_privilege(c, 'select') and has_table_privilege(c, 'insert') and has_table_privilege(c, 'update')) is not false,
  has_table_privilege(l, 'select') is not false
from to_regclass($1::text) as c, to_regclass($2::text) as l`

// Grants asks only PostgreSQL, because MySQL does not log a rejected statement.
func (c checkpoints) Grants(ctx context.Context) (driver.CheckpointGrants, error) {
	d := c.store.db.Dialect()
	if !d.isPostgres() {
		return driver.CheckpointGrants{SaveCheckpoints: true, ReadLosses: true}, nil
	}
	return call(ctx, c.store, "read the grants for checkpoints", func(ctx context.Context) (g driver.CheckpointGrants, err error) {
		query := statement(selectGrants, d.prefix+"inbox_checkpoints", d.prefix+"inbox_losses")
		err = c.store.db.Read(ctx, query.Scan(&g.SaveCheckpoints, &g.ReadLosses))
		return g, err
	})
}
