package idempotency

import (
	"strings"
	"sync"
)

const (
	// reserve is how many retries a host has before requests have earned any.
	reserve = 10

	// maxCredit limits the retries that a host saves up. Without a limit, a process that has run for long
	// would have no budget at all.
	maxCredit = 1000

	// maxHosts limits the memory of a budget. A host that is dropped starts again with the reserve.
	maxHosts = 1024

	// roundingError keeps five credits of 0.2 from adding up to less than one retry.
	roundingError = 1e-9
)

// budget limits the retries to each host in proportion to the number of requests to that host.
type budget struct {
	mu    sync.Mutex
	hosts *hostBudgets // a pointer, so that Transport stays comparable
	uses  uint64
}

type hostBudgets struct{ byName map[string]*hostBudget }

type hostBudget struct {
	credit  float64 // retries that are left
	lastUse uint64  // budget.uses at that time
}

// request credits a host with the retries that one request earns.
func (b *budget) request(host string, earns float64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	h := b.of(host)
	h.credit = min(h.credit+earns, maxCredit)
}

// retry spends one retry of a host, and reports whether one was left.
func (b *budget) retry(host string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	h := b.of(host)
	if h.credit < 1-roundingError {
		return false
	}
	h.credit--
	return true
}

// of returns the budget of a host. The caller holds b.mu.
func (b *budget) of(host string) *hostBudget {
	host = strings.ToLower(host)
	if b.hosts == nil {
		b.hosts = &hostBudgets{byName: map[string]*hostBudget{}}
	}
	h := b.hosts.byName[host]
	if h == nil {
		if len(b.hosts.byName) == maxHosts {
			b.dropLeastRecent()
		}
		h = &hostBudget{credit: reserve}
		b.hosts.byName[host] = h
	}
	b.uses++
	h.lastUse = b.uses
	return h
}

func (b *budget) dropLeastRecent() {
	oldest, oldestUse := "", b.uses
	for host, h := range b.hosts.byName {
		if h.lastUse <= oldestUse {
			oldest, oldestUse = host, h.lastUse
		}
	}
	delete(b.hosts.byName, oldest)
}
