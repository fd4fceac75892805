package main

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// gateway simulates a payment gateway. It is slow, and supports idempotency
// keys.
type gateway struct {
	mu       sync.Mutex
	receipts map[string]string // by key
}

func (g *gateway) charge(ctx context.Context, key string, p payment) (receipt string, err error) {
	select {
	case <-time.After(time.Second):
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.receipts[key] == "" {
		if g.receipts == nil {
			g.receipts = map[string]string{}
		}
		g.receipts[key] = fmt.Sprintf("%s-%d", p.Order, len(g.receipts)+1)
	}
	return g.receipts[key], nil
}

// taken returns the number of charges.
func (g *gateway) taken() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.receipts)
}
