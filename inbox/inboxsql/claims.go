package inboxsql

import (
	"fmt"
	"math"
	"slices"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/partitions"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// claim is a driver.Claim with its values in their stored form.
type claim struct {
	driver.Claim
	key   sqlstore.Key
	entry int   // its index in the batch's entries
	args  []any // see rowArgs

	forLease bool // it takes over a claim whose lease has expired
}

// sortedClaims returns the claims in the order in which all stores lock keys.
func sortedClaims(cs []driver.Claim) ([]claim, error) {
	sorted := make([]claim, len(cs))
	for i, c := range cs {
		if err := sqlstore.CheckKey(c.Key); err != nil {
			return nil, fmt.Errorf("claim %d: %w", i, err)
		}
		c.MessageID, c.Source = sqlstore.Text(c.MessageID), sqlstore.Text(c.Source)
		c.Worker, c.TraceID = sqlstore.Text(c.Worker), sqlstore.Text(c.TraceID)
		c.Retention = partitions.Retention(&c)
		c.Attempt = min(c.Attempt, math.MaxInt32)
		sorted[i] = claim{Claim: c, key: sqlstore.ClaimKey(&c), entry: i}
	}
	slices.SortFunc(sorted, func(a, b claim) int { return a.key.Compare(b.key) })
	for i := 1; i < len(sorted); i++ {
		if a, b := &sorted[i-1], &sorted[i]; a.key == b.key {
			return nil, sqlstore.SameKeyError(cs, a.entry, b.entry)
		}
	}
	return sorted, nil
}
