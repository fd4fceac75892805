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
// For example, a wrapper sends A and B to Kafka and then to an archive, and Kafka rejects B:
//
//  1. Kafka's publisher records a receipt for A. The wrapper returns the error, and never reaches the archive.
//  2. The relay calls the wrapper with A alone. Kafka's publisher finds the receipt and skips A. The archive gets A.
//  3. That call succeeds, and the relay deletes A.
//
// This needs a wrapper that forwards each call unchanged. If it splits or reorders a call, one failing partition slows all
// lanes or causes duplicates. If it sends to several publishers, each retry is a duplicate at those that have confirmed the
// message. If it joins their errors, a temporary failure can count as a rejection.
//
// Receipts is safe for concurrent use.
type Receipts struct {
	called broker.Publisher // the publisher that the relay calls directly, which needs no receipts
	idOf   func(*broker.Message) string

	mu        sync.Mutex
	attempts  []attemptReceipt         // of the current call
	previous  map[receipt]receiptState // what the previous call has confirmed
	direct    bool                     // called is one of our publishers, so there is no wrapper
	ambiguous bool                     // see Ambiguous
}

// receiptState says what the current call has done with a receipt of the previous one.
type receiptState int

const (
	noReceipt receiptState = iota
	receiptUnused
	receiptUsed
)

// receipt says that a publisher has confirmed the message with an id.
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
	r.previous = nil
	if !r.ambiguous {
		r.previous = confirmedIn(r.attempts)
	}
	r.attempts = nil
	r.ambiguous = false
	return context.WithValue(ctx, receiptsKey{}, r)
}

// confirmedIn returns a receipt for each id whose attempts at a publisher were all confirmed.
func confirmedIn(attempts []attemptReceipt) map[receipt]receiptState {
	confirmed := map[receipt]receiptState{}
	for _, a := range attempts {
		if a.id != "" {
			confirmed[a.receipt] = receiptUnused
		}
	}
	for _, a := range attempts {
		if !a.confirmed {
			delete(confirmed, a.receipt)
		}
	}
	return confirmed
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
	if len(r.previous) == 0 {
		return
	}
	for i, m := range messages {
		key := receipt{p, cmp.Or(m.ID, r.idOf(m))}
		switch r.previous[key] {
		case receiptUnused:
			r.previous[key] = receiptUsed
			results[i] = Result{Status: Confirmed}
		case receiptUsed:
			r.ambiguous = true
		case noReceipt:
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
