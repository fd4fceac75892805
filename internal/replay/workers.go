package replay

import (
	"cmp"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// WorkerKeys counts the keys of a plan that one process has handled.
type WorkerKeys struct {
	Worker string    `json:"worker"`
	Keys   int       `json:"keys"`
	First  time.Time `json:"first_handled_at"`
	Last   time.Time `json:"last_handled_at"`
}

// countByWorker puts the process with the most keys first.
func countByWorker(keys []*listedKey) []WorkerKeys {
	all := []WorkerKeys{}
	index := map[string]int{}
	for _, k := range keys {
		if _, isKnown := index[k.Worker]; !isKnown {
			index[k.Worker] = len(all)
			all = append(all, WorkerKeys{Worker: k.Worker})
		}
		w := &all[index[k.Worker]]
		w.Keys++
		w.First = timestamp.Earliest(w.First, k.HandledAt)
		w.Last = timestamp.Latest(w.Last, k.HandledAt)
	}
	slices.SortFunc(all, func(a, b WorkerKeys) int { return cmp.Or(cmp.Compare(b.Keys, a.Keys), cmp.Compare(a.Worker, b.Worker)) })
	return all
}
