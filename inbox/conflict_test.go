package inbox_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/fingerprint"
	"github.com/ackafter/ackafter/inbox"
)

// A conflict says which bodies, and in which fields they differ, and holds no value.
func TestConflictTellsTheDifference(t *testing.T) {
	t.Parallel()
	s := newFakeStore()
	c := newConsumer(t, s, write, &inbox.Config{Fingerprint: fingerprint.Must(fingerprint.Without("sentAt"))})
	if r, err := c.Process(t.Context(), message("a-1", `,"amount":77,"sentAt":1`)); err != nil || r.Outcome != inbox.FirstAttempt {
		t.Fatal(r, err)
	}
	if r, err := c.Process(t.Context(), message("a-1", `,"sentAt":2,"amount":77.0`)); err != nil || r.Outcome != inbox.Replay {
		t.Errorf("%+v, %v: a field that does not count makes a conflict", r, err)
	}
	_, err := c.Process(t.Context(), message("a-1", `,"amount":"zloty","coupon":"X9Q","sentAt":3`))
	var conflict *inbox.ConflictError
	if !errors.Is(err, inbox.ErrConflict) || !errors.As(err, &conflict) {
		t.Fatal(err)
	}
	if d := conflict.Difference; d == nil || d.String() != "changed: amount; added: coupon" || len(conflict.Stored) == 0 || string(conflict.Stored) == string(conflict.Fingerprint) {
		t.Errorf("%+v", conflict)
	}
	if text := err.Error(); !strings.Contains(text, "changed: amount; added: coupon") || strings.Contains(text, "zloty") || strings.Contains(text, "X9Q") {
		t.Error(text)
	}
}

// The dead letter of a conflict has it as its error. Fingerprints of whole bodies say
// that they differ and no more.
func TestConflictIsExplainedInItsDeadLetter(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{"json": "another body: changed: amount (fingerprint ", "body": "another body (fingerprint "} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withAndWithoutBatches(t, func(t *testing.T, r *rig) {
				cfg := &inbox.Config{}
				if name == "json" {
					cfg.Fingerprint = fingerprint.JSON()
				}
				r.queue.Publish(message("a-1", `,"amount":1`), message("a-1", `,"amount":2`))
				r.start(write, cfg)
				r.drain()
				if err := r.end(); err != nil {
					t.Error(err)
				}
				if len(r.store.parked) != 1 {
					t.Fatalf("%d parked", len(r.store.parked))
				}
				p := r.store.parked[0]
				if p.Reason != inbox.ReasonConflict || !strings.HasPrefix(p.Error, "the key was handled before with "+want) {
					t.Errorf("%s: %s", p.Reason, p.Error)
				}
			})
		})
	}
}
