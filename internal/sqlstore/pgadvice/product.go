package pgadvice

import (
	"context"
	"strings"

	"github.com/ackafter/ackafter/internal/driver"
)

// aboutProduct reports servers that only speak PostgreSQL's protocol. version is the result of version().
func aboutProduct(version string) Findings {
	var l Findings
	for substring, name := range map[string]string{"CockroachDB": "CockroachDB", "-YB-": "YugabyteDB"} {
		l.Add(strings.Contains(version, substring), driver.SeverityError, "server_version", "version()", name,
			name+" is not supported. The inbox relies on PostgreSQL's locks, deferred constraints and catalogs, and is not tested without them.",
			"Use PostgreSQL. To grow beyond one server, use Citus: docs/scaling.md.")
	}
	return l
}

// ExplainFailure is the result of a check whose query failed with cause: a finding if the server is an
// unsupported product, and cause otherwise.
func ExplainFailure(ctx context.Context, s Session, cause error) ([]driver.Finding, error) {
	var version string
	if s.Scan(ctx, "select version()", nil, &version) == nil {
		if found := aboutProduct(version); len(found) > 0 {
			return found, nil
		}
	}
	return nil, cause
}
