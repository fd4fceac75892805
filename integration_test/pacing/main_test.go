// Package pacing_test compares a process that is alone on its queue, on its defaults, with one that has MaxInFlight: 1000.
// The test asserts the order and the deliveries of each shape of traffic, and the benchmark measures the rates.
package pacing_test

import (
	"testing"

	"github.com/ackafter/ackafter/integration_test/kit"
)

func TestMain(m *testing.M) { kit.Main(m, nil) }
