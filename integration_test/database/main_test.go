// Package database_test tests the stores on real servers: their settings, roles, pools, migrations and standbys.
package database_test

import (
	"testing"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/integration_test/kit"
)

func TestMain(m *testing.M) {
	kit.Main(m, nil)
}
