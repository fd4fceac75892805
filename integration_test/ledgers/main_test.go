// Package ledgers_test checks balances after crashes for jobs and schedules, on MySQL and on Citus, and counts what a Citus cluster does.
package ledgers_test

import (
	"testing"

	"github.com/ackafter/ackafter/integration_test/kit"
)

func TestMain(m *testing.M) {
	kit.Main(m, kit.Children{
		"ledger": ledgerChild,
		"jobs":   jobChild,
		"cron":   cronChild,
	})
}
