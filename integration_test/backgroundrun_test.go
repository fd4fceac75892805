package integration_test

import (
	"context"
	"testing"
	"time"
)

// backgroundRun is a call of Run in a goroutine of its own.
type backgroundRun[Source interface{ Health() error }] struct {
	source Source
	cancel context.CancelFunc
	done   chan error
}

// stop cancels Run and waits for it.
func (r *backgroundRun[Source]) stop(t *testing.T) {
	t.Helper()
	r.cancel()
	if err := <-r.done; err != nil {
		t.Errorf("Run = %v", err)
	}
}

// ended waits until Run ends by itself, and returns its error.
func (r *backgroundRun[Source]) ended(t *testing.T, limit time.Duration) error {
	t.Helper()
	defer r.cancel()
	select {
	case err := <-r.done:
		return err
	case <-time.After(limit):
		t.Fatalf("Run did not end within %v; health: %v", limit, r.source.Health())
		return nil
	}
}
