package swarm

import (
	"cmp"
	"context"
	"database/sql"
	"maps"
	"slices"
	"testing"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
)

// seedsOfCI run on SQLite. Each pair of features meets in one of them.
var seedsOfCI = []uint64{2, 644, 883, 55, 43, 1, 3, 243, 12}

// seedOfQueuedWrites also runs on pgx, the only driver that queues writes.
const seedOfQueuedWrites = 2390

// pair has two features, in the order of their declarations.
type pair [2]feature

func (s featureSet) pairs() (all []pair) {
	for i, first := range allFeatures {
		for _, second := range allFeatures[i+1:] {
			if s[first] && s[second] {
				all = append(all, pair{first, second})
			}
		}
	}
	return all
}

func TestEveryPairMeetsInCI(t *testing.T) {
	t.Parallel()
	everything := featureSet{}
	for _, f := range allFeatures {
		everything[f] = true
	}
	missing := map[pair]bool{}
	for _, p := range everything.pairs() {
		missing[p] = true
	}
	delete(missing, rejectedPair)
	meet := func(seed uint64) {
		for _, p := range drawFeatures(seed, nil, nil).pairs() {
			delete(missing, p)
		}
	}
	for _, seed := range seedsOfCI {
		meet(seed)
	}
	if len(missing) == 0 {
		return
	}
	t.Errorf("these pairs never meet: %v", slices.Collect(maps.Keys(missing)))
	for before := 0; len(missing) > 0 && len(missing) != before; {
		before = len(missing)
		seed := seedWithMost(missing)
		t.Logf("add the seed %d to seedsOfCI", seed)
		meet(seed)
	}
}

func TestQueuedWritesMeetFaultsInCI(t *testing.T) {
	t.Parallel()
	set := drawFeatures(seedOfQueuedWrites, nil, nil)
	for _, f := range []feature{queuedWrites, relay, jobs, deadlocks, brokenLinks} {
		if !set[f] {
			t.Errorf("the seed lacks the feature %s", f)
		}
	}
	if set.has(batches, bulk, newKey) {
		t.Error("the seed has a feature with which every write runs at once")
	}
}

// seedWithMost returns a seed in which many of the pairs meet.
func seedWithMost(pairs map[pair]bool) uint64 {
	type candidate struct{ seed, pairs uint64 }
	candidates := make([]candidate, 2000)
	for i := range candidates {
		c := &candidates[i]
		c.seed = uint64(i + 1)
		set := drawFeatures(c.seed, nil, nil)
		for p := range pairs {
			if set[p[0]] && set[p[1]] {
				c.pairs++
			}
		}
	}
	return slices.MaxFunc(candidates, func(a, b candidate) int { return cmp.Compare(a.pairs, b.pairs) }).seed
}

func TestRejectedPairDoesNotStart(t *testing.T) {
	t.Parallel()
	own := sqlPool(newSQLiteFile(t)(healthy), sqliteConfig)
	defer own.close()
	handler := func(context.Context, *sql.Tx, *inbox.Message) error { return nil }
	config := &inbox.Config{Parking: inbox.Parking{Unordered: true, OnDead: inbox.DeadBlock}}
	if _, err := inbox.New(own.store, "orders", keyfunc.MessageID(), handler, config); err == nil {
		t.Errorf("the features %v start together, so they have to meet", rejectedPair)
	}
}
