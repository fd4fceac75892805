package kafkashare

import (
	"fmt"
	"os"
	"testing"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

func TestMain(m *testing.M) {
	if setup := os.Getenv(envService); setup != "" {
		if err := runService(setup); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	testenv.SetParallel(4)
	m.Run()
}
