package kit

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

func Holds(text string, words ...string) bool {
	for _, w := range words {
		if !strings.Contains(text, w) {
			return false
		}
	}
	return true
}

// LogBuffer is a log that may be written concurrently.
type LogBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *LogBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *LogBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

// Closing returns a function that checks the result of an Open, and closes it with the test.
func Closing[T interface{ Close(context.Context) error }](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		OrFatal(v, err)(t)
		t.Cleanup(func() { _ = v.Close(context.WithoutCancel(t.Context())) })
		return v
	}
}

var Discard = slog.New(slog.DiscardHandler)

func OrFatal[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// CountsUpTo waits until count reaches total, with a new deadline for each step of progress.
func CountsUpTo(t testing.TB, patience time.Duration, total int, what string, count func() int) {
	t.Helper()
	const step = 500
	for want := 0; want < total; {
		want = min(want+step, total)
		Eventually(t, patience, fmt.Sprint(want, " ", what), func() bool { return count() >= want })
	}
}

// Sized returns small, or full in a soak run.
func Sized(small, full int) int {
	if testenv.Soak() {
		return full
	}
	return small
}

// Eventually polls until ok, and fails with what it waited for.
func Eventually(t testing.TB, limit time.Duration, what string, ok func() bool) {
	t.Helper()
	deadline := time.Now().Add(limit)
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for !ok() {
		if time.Now().After(deadline) {
			t.Fatalf("not within %v: %s", limit, what)
		}
		<-tick.C
	}
}
