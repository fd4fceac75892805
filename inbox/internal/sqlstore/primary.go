package sqlstore

import (
	"slices"

	"github.com/ackafter/ackafter/inbox/internal/pgsql"
)

// OnPrimary returns queries for PostgreSQL that Pgpool-II does not send to a standby. With stale rows, a pipeline would
// repeat its steps, and a relay its messages.
func OnPrimary(queries []Statement) []Statement {
	queries = slices.Clone(queries)
	for i := range queries {
		queries[i].SQL = pgsql.ReadPrimary + queries[i].SQL
	}
	return queries
}
