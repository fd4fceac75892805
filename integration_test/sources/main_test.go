// Package sources_test tests the consumer on Kafka, RabbitMQ and SQS.
package sources_test

import (
	"testing"

	"github.com/ackafter/ackafter/integration_test/kit"
)

func TestMain(m *testing.M) {
	kit.Main(m, kit.Children{
		"deadcopies": deadcopiesChild,
		"k1":         k1Child,
		"siblings":   siblingsChild,
	})
}
