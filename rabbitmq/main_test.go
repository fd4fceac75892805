package rabbitmq

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/ackafter/ackafter/internal/testenv"
)

func TestMain(m *testing.M) {
	testenv.SetParallel(8)
	goleak.VerifyTestMain(m)
}
