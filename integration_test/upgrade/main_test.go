// Package upgrade_test runs every release on one database, and upgrades them in turn.
package upgrade_test

import (
	"testing"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/integration_test/kit"
)

func TestMain(m *testing.M) {
	kit.Main(m, nil)
}
