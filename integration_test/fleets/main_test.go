// Package fleets_test runs several processes on each kind of source while they are added, restarted, frozen and cut off.
package fleets_test

import (
	"testing"

	"github.com/ackafter/ackafter/integration_test/kit"
)

func TestMain(m *testing.M) {
	kit.Main(m, kit.Children{
		"kafkafleet": kafkaFleetChild,
		"queuefleet": queueFleetChild,
	})
}
