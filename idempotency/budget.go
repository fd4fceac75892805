package idempotency

import "sync"

// reserve is how many retries are allowed before requests have earned any.
const reserve = 10

// budget limits retries in proportion to the number of requests.
type budget struct {
	mu   sync.Mutex
	used float64 // how much of the reserve is spent
}

// request credits the budget with the retries that one request earns.
func (b *budget) request(earns float64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used = max(b.used-max(earns, 0), 0)
}

// retry spends one retry, and reports whether one was left.
func (b *budget) retry() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.used+1 > reserve {
		return false
	}
	b.used++
	return true
}
