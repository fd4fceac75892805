// Package relay_test tests the outbox relay on real brokers.
package relay_test

import (
	"testing"

	"github.com/ackafter/ackafter/integration_test/kit"
)

func TestMain(m *testing.M) {
	kit.Main(m, nil)
}
