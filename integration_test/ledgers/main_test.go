// Package ledgers_test checks balances after crashes on MySQL and Citus, and counts what a Citus cluster does.
package ledgers_test

import (
	"testing"

	"github.com/ackafter/ackafter/integration_test/kit"
)

func TestMain(m *testing.M) {
	kit.Main(m, kit.Children{
		"ledger": ledgerChild,
	})
}
