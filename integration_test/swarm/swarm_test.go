package swarm

import (
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

var (
	firstSeed = flag.Uint64("first", 0, "the first of consecutive seeds; the default seeds depend on the tier")
	seedCount = flag.Int("seeds", 0, "the number of seeds for each store; the default depends on the tier")
	stepCount = flag.Uint64("steps", 40, "the length of a schedule")
	logFolder = flag.String("logs", "", "a folder for the whole logs of failed seeds")

	forcedOn  = featureSet{}
	forcedOff = featureSet{}
)

func TestMain(m *testing.M) {
	flag.Var(forcedOn, "on", "features that every seed has, with commas")
	flag.Var(forcedOff, "off", "features that no seed has, with commas")
	testenv.SetParallel(6) // A seed on a server mostly waits, with up to 25 connections.
	m.Run()
}

//nolint:paralleltest // The crash guard has one lock for the process, which two bubbles cannot share.
func TestSwarm(t *testing.T) {
	sqliteSeeds := seedsOfCI
	switch {
	case testing.Short():
		sqliteSeeds = seedsOfCI[:1]
	case testenv.Full():
		sqliteSeeds = seedsFrom(1, 260)
	}
	t.Run("SQLite", func(t *testing.T) {
		eachSeed(t, sqliteSeeds, func(t *testing.T, seed uint64) {
			synctest.Test(t, func(t *testing.T) {
				newWorld(t, seed, onSQLite(t)).run()
				sleep(t.Context(), time.Minute) // A goroutine that is left after this fails the test.
			})
		})
	})
	for _, server := range servers {
		t.Run(server.name, func(t *testing.T) {
			t.Parallel()
			seeds := slices.Clone(seedsOfCI[:testenv.Size(2, len(seedsOfCI))])
			if server.name == "pgx" {
				seeds = append(seeds, seedOfQueuedWrites)
			} else {
				testenv.Slow(t)
			}
			eachSeed(t, seeds, func(t *testing.T, seed uint64) {
				t.Parallel()
				newWorld(t, seed, server.open(t, seed)).run()
			})
		})
	}
}

//nolint:paralleltest // The stores take turns, because each connection opens further ones to the workers.
func TestCitusSwarm(t *testing.T) {
	for name, open := range map[string]func(*testing.T, uint64) backend{"pgx": onPGX, "stdlib": onStdlib} {
		t.Run(name, func(t *testing.T) {
			eachSeed(t, seedsOfCI[:2], func(t *testing.T, seed uint64) {
				t.Parallel()
				b := open(t, seed)
				b.isCitus = true
				newWorld(t, seed, b).run()
			})
		})
	}
}

// eachSeed runs the given seeds, unless the flags or the tier ask for others.
func eachSeed(t *testing.T, seeds []uint64, run func(t *testing.T, seed uint64)) {
	switch {
	case *firstSeed != 0, *seedCount != 0:
		seeds = seedsFrom(cmp.Or(*firstSeed, 1), cmp.Or(*seedCount, len(seeds)))
	case testenv.Soak():
		seeds = seedsFrom(rand.Uint64N(1e12), 10*len(seeds))
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { run(t, seed) })
	}
}

func seedsFrom(first uint64, count int) (seeds []uint64) {
	for i := range uint64(count) {
		seeds = append(seeds, first+i)
	}
	return seeds
}
