// Package chaos_test runs fleets of consumers and chains of services while brokers, databases and processes fail at random.
package chaos_test

import (
	"testing"

	"github.com/ackafter/ackafter/integration_test/kit"
)

func TestMain(m *testing.M) {
	kit.Main(m, kit.Children{
		"chaos":       chaosChild,
		"outboxchain": outboxChainChild,
	})
}
