// Package faults_test kills processes and breaks brokers at chosen moments.
package faults_test

import (
	"testing"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/integration_test/kit"
)

func TestMain(m *testing.M) {
	kit.Main(m, kit.Children{
		"fatal":     fatalChild,
		"guide":     guideChild,
		"killpoint": killpointChild,
		"payments":  paymentsChild,
		"pipeline":  pipelineChild,
		"storm":     stormChild,
	})
}
