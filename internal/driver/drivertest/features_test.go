package drivertest_test

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/internal/driver/drivertest"
)

// features has the rules and the mutants of the store's features.
var features = map[string]struct {
	rules   func() []string
	mutants func() map[string]mutant
}{
	"Copying":   {drivertest.CopyRules[pgx.Tx], copyMutants},
	"Parking":   {drivertest.ParkingRules[pgx.Tx], parkingMutants},
	"Purging":   {drivertest.PurgeRules[pgx.Tx], purgeMutants},
	"Recording": {drivertest.ReplayRules[pgx.Tx], replayMutants},
}

func TestEveryFeatureRuleHasMutants(t *testing.T) {
	t.Parallel()
	for name, feature := range features {
		var broken []string
		for _, m := range feature.mutants() {
			broken = append(broken, m.rules...)
		}
		for _, rule := range feature.rules() {
			if !slices.Contains(broken, rule) {
				t.Errorf("%s: no mutant breaks %q", name, rule)
			}
		}
	}
}
