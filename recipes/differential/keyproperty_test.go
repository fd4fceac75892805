package differential_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

const (
	historyOrders = 8
	historyTypes  = 3
	historyEvents = historyOrders * historyTypes
	historyRounds = 6
)

// Both releases get random duplicates, alone and at once, while handlers fail and an operator retries and discards.
// The old release alone would run no event twice, and the new key alone would run every one.
func TestKeyChangeProperty(t *testing.T) {
	t.Parallel()
	seeds := uint64(2)
	if testenv.Full() {
		seeds = 4
	}
	onEachTarget(t, func(t *testing.T, d *target) {
		r := newKeyRig(t, d)
		for i := range seeds {
			seed := i + 100*uint64(len(t.Name())) // Most targets get seeds of their own.
			t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
				r.reset(t)
				h := &history{keyRig: r, random: rand.New(rand.NewPCG(seed, 0))}
				r.fail = randomFailures(seed)
				for range historyRounds {
					h.deliver()
					h.operate(true)
				}
				r.fail = nil
				h.check()
			})
		}
	})
}

type history struct {
	*keyRig
	random               *rand.Rand
	delivered, discarded [historyEvents]bool
}

// hasEqualBodies reports whether only a header tells event n from the others of its order.
func hasEqualBodies(n int) bool { return n/historyTypes%3 == 0 }

// message returns a delivery of event n. Some events are resent with another body, and some have keys that are stored
// as hashes.
func (h *history) message(n int) *broker.Message {
	order := n / historyTypes
	id, kind := fmt.Sprint(order), fmt.Sprint("type", n%historyTypes)
	body := kind
	switch {
	case hasEqualBodies(n):
		body = ""
	case order%3 == 1:
		body += fmt.Sprint(" sent at ", h.random.IntN(2))
	}
	switch order {
	case 4:
		kind += strings.Repeat("x", 600)
	case 5:
		id += strings.Repeat("x", 600)
	}
	return event(n, id, kind, body)
}

func randomFailures(seed uint64) func(*inbox.Message) error {
	var mu sync.Mutex
	random := rand.New(rand.NewPCG(seed, 1))
	failed := errors.New("failed")
	results := []error{nil, nil, inbox.Permanent(failed), inbox.RetryAfter(failed, time.Microsecond), inbox.RetryAfter(failed, 30*time.Millisecond)}
	return func(*inbox.Message) error {
		mu.Lock()
		defer mu.Unlock()
		return results[random.IntN(len(results))]
	}
}

// deliver starts one or two processes. They leave parked messages to those of the next round.
func (h *history) deliver() {
	var processes sync.WaitGroup
	defer processes.Wait()
	for range 1 + h.random.IntN(2) {
		h.bulk = h.random.IntN(4) == 0
		key, cfg := oldKey, inbox.Config{BatchSize: 8 * h.random.IntN(2)}
		if h.random.IntN(2) == 0 {
			key, cfg.PreviousKey = newKey, oldKey
		}
		c := h.release(key, cfg)
		var messages []*broker.Message
		for range 10 {
			n := h.random.IntN(historyEvents)
			h.delivered[n] = true
			messages = append(messages, h.message(n))
		}
		processes.Go(func() {
			if _, failed := c.Process(h.Context(), messages[0]); failed != nil {
				h.park(c, messages[0], failed)
			}
			h.runUntil(c, func() bool { return true }, messages[1:])
		})
	}
}

// park calls Park again after contention, as a caller has to before it acks.
func (h *history) park(c release, m *broker.Message, failed error) {
	_, err := c.Park(h.Context(), m, failed)
	for h.store.Classify(err) == driver.ClassContention {
		_, err = c.Park(h.Context(), m, failed)
	}
	if err != nil {
		h.Error(err)
	}
}

// ranUnderOldKey returns the event of n's order that the old release has handled, or -1.
func (h *history) ranUnderOldKey(n int) (ran int) {
	key, err := oldKey.Key(h.message(n))
	must(h.T, err)
	row, err := h.store.Lookup(h.Context(), inbox.Key{Consumer: "billing", MessageKey: key})
	if errors.Is(err, inbox.ErrNotFound) {
		return -1
	}
	must(h.T, err)
	if strings.Contains(row.Worker, "marker for") {
		return -1
	}
	must(h.T, row.Decode(&ran))
	return ran
}

// operate retries the dead letters. As the guide says, it leaves a conflict of the very event that the old release handled.
func (h *history) operate(mayDiscard bool) {
	for _, row := range h.deadLetters() {
		n := numberOf(row.Message)
		switch {
		case mayDiscard && h.random.IntN(20) == 0:
			_, err := h.store.DiscardParked(h.Context(), []int64{row.ID}, "")
			must(h.T, err)
			h.discarded[n] = true
		case row.Reason != inbox.ReasonConflict || h.ranUnderOldKey(n) != n:
			h.retry(row)
		}
	}
}

// settle lets the new release finish. A failed message may turn into a conflict, and then needs a second retry.
func (h *history) settle(messages ...*broker.Message) {
	h.run(h.changing(), messages...)
	for range 2 {
		h.operate(false)
		h.run(h.changing())
	}
}

func (h *history) check() {
	h.settle()
	var all []*broker.Message
	for n := range historyEvents {
		mustHaveRun := h.delivered[n] && !h.discarded[n] && !hasEqualBodies(n)
		if mustHaveRun && h.runs(n) == 0 {
			h.Errorf("event %d vanished", n)
		}
		all = append(all, h.message(n))
	}
	h.settle(all...)
	h.run(h.old(), all...)
	for n := range historyEvents {
		// A row of the old release cannot tell events with equal bodies apart.
		first := n - n%historyTypes
		orderHasDiscard := [historyTypes]bool(h.discarded[first:]) != [historyTypes]bool{}
		hiddenByOldRow := hasEqualBodies(n) && (h.ranUnderOldKey(n) >= 0 || orderHasDiscard)
		mayBeMissing := h.discarded[n] || hiddenByOldRow
		if runs := h.runs(n); runs > 1 || runs == 0 && !mayBeMissing {
			h.Errorf("after a replay and a rollback, event %d has run %d times", n, runs)
		}
	}
}
