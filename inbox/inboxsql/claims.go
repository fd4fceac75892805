package inboxsql

import (
	"fmt"
	"math"
	"slices"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
	"github.com/ackafter/ackafter/internal/sqlstore/partitions"
)

// sortedClaims returns the claims in the order in which all stores lock keys.
func sortedClaims(cs []driver.Claim) ([]dialect.Claim, error) {
	sorted := make([]dialect.Claim, len(cs))
	for i, c := range cs {
		if err := sqlstore.CheckKey(c.Key); err != nil {
			return nil, fmt.Errorf("claim %d: %w", i, err)
		}
		c.MessageID = sqlstore.Text(c.MessageID)
		c.Source = sqlstore.Text(c.Source)
		c.Worker = sqlstore.Text(c.Worker)
		c.TraceID = sqlstore.Text(c.TraceID)
		c.Retention = partitions.Retention(&c)
		c.Attempt = min(c.Attempt, math.MaxInt32)
		sorted[i] = dialect.Claim{Claim: c, Stored: sqlstore.ClaimKey(&c), Entry: i}
	}
	slices.SortFunc(sorted, func(a, b dialect.Claim) int { return a.Stored.Compare(b.Stored) })
	for i := 1; i < len(sorted); i++ {
		if a, b := &sorted[i-1], &sorted[i]; a.Stored == b.Stored {
			return nil, sqlstore.SameKeyError(cs, a.Entry, b.Entry)
		}
	}
	return sorted, nil
}
