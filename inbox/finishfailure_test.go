package inbox_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/ackafter/ackafter/inbox"
)

// The handler succeeds, and the store then fails once to end its run.
func TestFinishFails(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		err     error
		counted int
	}{
		"Citus has lost a worker":      {rejection("XX000"), 0},
		"the handler has left a query": {errors.New("conn busy"), 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r, failed := newRig(t), false
				r.store.fault = func(op string, _ []string) error {
					if op != "finish" || failed {
						return nil
					}
					failed = true
					return row.err
				}
				r.publish("a-1")
				r.start(write, &inbox.Config{Workers: 1})
				r.drain()
				_ = r.end()
				r.wantEffects("a-1")
				if counted, _ := r.seen.counted(); counted != row.counted {
					t.Errorf("%d attempts counted, want %d", counted, row.counted)
				}
				if len(r.seen.retries) != 1 || !errors.Is(r.seen.retries[0].Err, row.err) {
					t.Errorf("retries %+v, want one with the store's error", r.seen.retries)
				}
			})
		})
	}
}
