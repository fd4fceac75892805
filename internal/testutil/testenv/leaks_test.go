package testenv_test

import (
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

func leak(started, stop chan struct{}) {
	close(started)
	<-stop
}

func TestLeaks(t *testing.T) { //nolint:paralleltest // It counts all goroutines.
	const runner = "testing.(*M).Run"
	// The goroutine of the previous test may still be exiting.
	if left := testenv.Leaks(time.Minute, runner); len(left) > 0 {
		t.Fatalf("before the test: %q", left)
	}
	started, stop := make(chan struct{}), make(chan struct{})
	go leak(started, stop)
	<-started
	if left := testenv.Leaks(0, runner); len(left) != 1 || !strings.Contains(left[0], "testenv_test.leak") {
		t.Errorf("with one goroutine: %q", left)
	}
	close(stop)
	if left := testenv.Leaks(time.Minute, runner); len(left) > 0 {
		t.Errorf("after it has ended: %q", left)
	}
}
