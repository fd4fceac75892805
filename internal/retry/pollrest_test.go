package retry_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/internal/retry"
)

const ms = time.Millisecond

// phase is a number of equal polls, and the range of the rest after the last one.
type phase struct {
	polls, rows, trips int
	took, ping         time.Duration
	least, most        time.Duration
}

func TestRest(t *testing.T) {
	t.Parallel()
	healthy := phase{polls: 10, took: ms, ping: ms / 10}
	bloated := phase{polls: 3, took: 30 * ms, ping: ms / 10, least: time.Second, most: 1500 * ms}
	distant := phase{polls: 10, took: 6 * 40 * ms, trips: 5, ping: 40 * ms}
	for name, c := range map[string]struct {
		phases    []phase
		mostPings int
	}{
		"a healthy database":          {[]phase{healthy}, 0},
		"a distant database":          {[]phase{distant}, 1},
		"a large result":              {[]phase{{polls: 10, rows: 5000, took: 40 * ms, ping: ms / 10}}, 0},
		"two unlucky polls":           {[]phase{healthy, {polls: 2, took: time.Second, ping: ms}}, 0},
		"a pool that becomes full":    {[]phase{healthy, bloated, {polls: 5, took: 200 * ms, ping: 150 * ms}}, 6},
		"dead rows from the start":    {[]phase{bloated}, 1},
		"dead rows, then a vacuum":    {[]phase{healthy, bloated, {polls: 1, took: ms, ping: ms / 10}}, 1},
		"very many dead rows":         {[]phase{{polls: 3, took: 5 * time.Second, ping: ms, least: 2 * time.Second, most: 2 * time.Second}}, 1},
		"a failover to a near server": {[]phase{distant, {polls: 120, took: 30 * ms, ping: ms / 10, least: time.Second, most: 1500 * ms}}, 120},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var pacer retry.PollPacer
				pings := 0
				for _, p := range c.phases {
					ping := func(context.Context) error {
						pings++
						<-time.After(p.ping)
						return nil
					}
					var rest time.Duration
					for range p.polls {
						pacer.Record(retry.Poll{Took: p.took, RoundTrips: 1 + p.trips, Rows: p.rows, Ping: ping})
						rest = pacer.Rest(t.Context())
						<-time.After(100 * ms)
					}
					if rest < p.least || rest > p.most {
						t.Errorf("%+v: the rest is %v", p, rest)
					}
				}
				if pings > c.mostPings {
					t.Errorf("%d pings, want at most %d", pings, c.mostPings)
				}
			})
		})
	}
}
