package pause_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/internal/loop/pause"
)

// A probe that fails after a commit has ended the pause does not begin another outage.
func TestStaleProbe(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var causes []error
		p := pause.New(pause.Config{Log: slog.New(slog.DiscardHandler), OnDatabase: func(cause error, _ time.Duration) { causes = append(causes, cause) }})
		ctx, cancel := context.WithCancel(t.Context())
		var probing sync.WaitGroup
		probing.Go(func() {
			p.ProbeDatabase(ctx, func() error { <-time.After(time.Second); return errors.New("no connection") })
		})
		p.DatabaseFailed(errors.New("one connection broke"))
		<-time.After(500 * time.Millisecond) // The probe is in progress.
		p.Committed()
		<-time.After(10 * time.Second)
		p.Committed()
		if len(causes) != 2 {
			t.Errorf("one outage gave the events %v", causes)
		}
		cancel()
		probing.Wait()
	})
}
