package recipes_test

import (
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

func TestOtherBrokersPage(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "../docs/other-brokers.md", "nats/nats_test.go")
}
