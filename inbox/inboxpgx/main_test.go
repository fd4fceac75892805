package inboxpgx_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/ackafter/ackafter/internal/testenv"
)

func TestMain(m *testing.M) {
	testenv.SetParallel(4)
	goleak.VerifyTestMain(m)
}
