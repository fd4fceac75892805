package kafka_test

import (
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// The page quotes examples/kafka-orders, which other tests run against real servers, and a test of kafkafranz.
func TestDocsQuoteTestedCode(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "../docs/kafka.md", "../examples/kafka-orders/main.go", "../integration_test/kafka/franzexample_test.go")
}
