// Package features_test tests webhooks, requests, purges and the manual's examples on real servers.
package features_test

import (
	"testing"

	"github.com/ackafter/ackafter/integration_test/kit"
)

func TestMain(m *testing.M) {
	kit.Main(m, kit.Children{
		"idle":    idleChild,
		"webhook": webhookChild,
	})
}
