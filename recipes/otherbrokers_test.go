package recipes_test

import (
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

func TestOtherBrokersPage(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "../docs/other-brokers.md",
		"nats/nats_test.go", "nats/receive.go", "nats/publisher.go", "pubsub/receive.go", "sarama/receive.go",
		"watermill/receive.go", "lambda/handle.go", "lambda/purge.go")
}
