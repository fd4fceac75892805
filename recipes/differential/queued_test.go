package differential_test

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
)

// Each habit runs several times on one pool, because a write is queued only after it has run on its connection.
func TestQueuedWritesGiveTheSameResult(t *testing.T) {
	t.Parallel()
	numbers := make([]int, messages)
	for n := range numbers {
		numbers[n] = n
	}
	onEachTarget(t, func(t *testing.T, d *target) {
		for _, h := range slices.Concat(guards, caughtErrors, connectionState, libraries) {
			if !d.pgx || h.on != nil && !h.on(d) {
				continue
			}
			t.Run(h.name, func(t *testing.T) {
				s := newPgxService(t, d, h.handler, 0)
				s.newRun = func(tx pgx.Tx) *run { return &run{pgx: tx, queues: true} }
				for _, entry := range []string{"Run", "Process", "HTTP", "Run"} {
					d.reset(t)
					must(t, deliver(t, s, entry, numbers...))
					if got, runs, handled := d.read(t); got != h.want || runs != messages || handled != messages {
						t.Errorf("%s: %+v after %d runs of %d messages, want %+v", entry, got, runs, handled, h.want)
					}
				}
			})
		}
	})
}
