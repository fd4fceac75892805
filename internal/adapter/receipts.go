package adapter

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/ackafter/ackafter/broker"
)

// Receipts records which messages our publishers have confirmed behind a user's wrapper.
//
// A wrapper that passes on a partial failure may have skipped further work, such as a second publisher. So
// the outbox's relay calls it again with only the confirmed messages, and deletes them when that call succeeds.
// The receipts keep the publishers from sending those messages twice. They travel in the context, which a
// wrapper passes on even if it rebuilds the messages. If they are lost, the result is a duplicate.
//
// Receipts is safe for concurrent use.
type Receipts struct {
	called broker.Publisher // the publisher that the relay calls directly, which needs no receipts
	idOf   func(*broker.Message) string

	mu        sync.Mutex
	attempts  []attemptReceipt // of the current call
	spent     map[receipt]bool // has the receipts of the previous call; true once this call has used one
	direct    bool
	ambiguous bool
}

type receipt struct {
	publisher broker.Publisher
	id        string
}

type attemptReceipt struct {
	receipt
	confirmed bool
}

type receiptsKey struct{}

// NewReceipts returns empty receipts for the calls of one publisher or wrapper. idOf identifies a message whose
// ID a wrapper has dropped.
func NewReceipts(called broker.Publisher, idOf func(*broker.Message) string) *Receipts {
	return &Receipts{called: called, idOf: idOf}
}

// NextCall returns the context for a call in which publishers skip what they confirmed in the previous call.
// After an ambiguous call they skip nothing.
func (r *Receipts) NextCall(ctx context.Context) context.Context {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.spent = map[receipt]bool{}
	for _, a := range r.attempts {
		if a.id != "" && !r.ambiguous {
			r.spent[a.receipt] = false
		}
	}
	for _, a := range r.attempts {
		if !a.confirmed {
			delete(r.spent, a.receipt)
		}
	}
	r.attempts = nil
	r.ambiguous = false
	return context.WithValue(ctx, receiptsKey{}, r)
}

// Wrapped reports whether the last call, which returned err, reached one of our publishers through a wrapper.
func (r *Receipts) Wrapped(err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, isOurs := errors.AsType[*AttemptError](err)
	return !r.direct && (isOurs || len(r.attempts) > 0)
}

// Ambiguous reports whether the last call gave one publisher a skipped id twice, as a wrapper does that sends
// copies to two topics. The receipt may then have been for the other copy, so the call confirms nothing.
func (r *Receipts) Ambiguous() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ambiguous
}

// skip confirms the messages for which p has a receipt.
func (r *Receipts) skip(p broker.Publisher, messages []*broker.Message, results Results) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.spent) == 0 {
		return
	}
	for i, m := range messages {
		key := receipt{p, cmp.Or(m.ID, r.idOf(m))}
		spent, found := r.spent[key]
		switch {
		case spent:
			r.ambiguous = true
		case found:
			r.spent[key] = true
			results[i] = Result{Status: Confirmed}
		}
	}
}

// record notes the final results of a call of p.
func (r *Receipts) record(p broker.Publisher, messages []*broker.Message, results Results) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if p == r.called {
		r.direct = true
		return
	}
	for i, m := range messages {
		r.attempts = append(r.attempts, attemptReceipt{receipt{p, cmp.Or(m.ID, r.idOf(m))}, results[i].Status == Confirmed})
	}
}
