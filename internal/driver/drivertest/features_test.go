package drivertest_test

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/internal/driver/drivertest"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/pgxharness"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// features has the rules and the mutants of optional interfaces, by their field in StoreHarness.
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

// If the harness declares a feature that the store lacks, every rule of the feature fails.
func TestDeclaredFeatureIsNotSkipped(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	schemas := pgtest.NewSchemas(t, pgtest.URL(t, pgtest.Postgres))
	for name, feature := range features {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, rule := range feature.rules() {
				t.Run(rule, func(t *testing.T) {
					t.Parallel()
					h := pgxharness.Harness(func(tb testing.TB) (pgtest.DB, func(*pgxpool.Config)) { return schemas.Take(tb), nil })
					open := h.Open
					h.Open = func(tb testing.TB, isolation string) *drivertest.StoreFixture[pgx.Tx] {
						f := open(tb, isolation)
						f.Store = struct{ store }{f.Store}
						return f
					}
					r := &recorder{TB: t}
					failures := r.try(func() { drivertest.TryRule(r, &h, rule, ruleLimit) })
					if !hasFailure(failures, "is set, but * does not implement") {
						t.Errorf("%q does not report the missing feature, but %q", rule, failures)
					}
				})
			}
		})
	}
}
