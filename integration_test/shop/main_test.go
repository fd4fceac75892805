// Package shop_test runs examples/shop with its dashboard and alerts.
package shop_test

import (
	"testing"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/integration_test/kit"
)

func TestMain(m *testing.M) {
	kit.Main(m, nil)
}
