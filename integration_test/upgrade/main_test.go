// Package upgrade_test upgrades a service of the last release to this tree, and rolls it back.
package upgrade_test

import (
	"testing"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/integration_test/kit"
)

func TestMain(m *testing.M) {
	kit.Main(m, nil)
}
