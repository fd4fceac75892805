package operations_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/operations"
)

func (r rig) registerAll(t *testing.T, consumers ...string) {
	t.Helper()
	for _, name := range consumers {
		r.insert(t, "inbox_consumers", "consumer, key_definition, first_seen_at, last_seen_at", name, "json(id)", r.ago(time.Hour), r.start)
	}
}

// wantPauses compares the pauses in Stats, each as consumer/destination/worker/note.
func (r rig) wantPauses(t *testing.T, consumer string, want ...string) {
	t.Helper()
	stats, err := r.Stats(t.Context(), consumer)
	noError(t, err)
	var got []string
	for _, p := range stats.Pauses {
		got = append(got, fmt.Sprintf("%s/%s/%s/%s", p.Consumer, p.Destination, p.Worker, p.Note))
	}
	if !slices.Equal(got, want) {
		t.Errorf("pauses of %q: %q; want %q", consumer, got, want)
	}
}

func TestPause(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, r rig) {
		ctx := t.Context()
		r.registerAll(t, "billing", "shipping")
		for want, row := range map[string]struct {
			consumer, note string
			length         time.Duration
		}{
			`are "billing", "shipping"`: {consumer: "biling"},
			"must not be empty":         {},
			"must not be negative":      {consumer: "billing", length: -time.Second},
			"at most 500":               {consumer: "billing", note: strings.Repeat("x", 501)},
			"without NUL":               {consumer: "billing", note: "a\x00"},
		} {
			if _, err := r.Pause(ctx, row.consumer, row.length, row.note); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		}
		if _, _, err := r.PauseOutbox(ctx, " orders", 0, ""); err == nil {
			t.Error("paused an invalid destination")
		}
		if _, err := r.Resume(ctx, "biling"); !errors.Is(err, inbox.ErrNotFound) {
			t.Errorf("resume of an unknown consumer: %v", err)
		}
		r.wantPauses(t, "")

		_, err := r.Pause(ctx, "billing", 0, "jo")
		noError(t, err)
		r.insert(t, "inbox_pauses", "worker, consumer, destination, reason, note, paused_at, until", "w1", "billing", "", "breaker", "", r.start, r.ago(-time.Hour))
		r.insert(t, "inbox_outbox_leases", "destination, bucket, token, lease_until", "billing", 0, 1, r.start)
		for name, want := range map[string]bool{"billing": false, "orders": true} {
			if _, unknown, err := r.PauseOutbox(ctx, name, time.Hour, ""); err != nil || unknown != want {
				t.Errorf("destination %s: unknown %v, %v", name, unknown, err)
			}
		}
		r.wantPauses(t, "", "/billing//", "/orders//", "billing///jo", "billing//w1/")
		r.wantPauses(t, "billing", "billing///jo", "billing//w1/")
		r.wantPauses(t, "shipping")
		for _, want := range []bool{true, false} {
			consumer, err := r.Resume(ctx, "billing")
			noError(t, err)
			destination, err := r.ResumeOutbox(ctx, "orders")
			if err != nil || consumer != want || destination != want {
				t.Errorf("resumed %v and %v, %v; want %v", consumer, destination, err, want)
			}
		}
		r.wantPauses(t, "", "/billing//", "billing//w1/")
	})
}

// A pause goes to the new name. Of two pauses, the longer one stays.
func TestRenameCarriesThePause(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, r rig) {
		lengths := []time.Duration{2 * time.Hour, time.Hour, 0, 3 * time.Hour}
		for i, length := range lengths {
			r.registerAll(t, fmt.Sprint("c", i))
			_, err := r.Pause(t.Context(), fmt.Sprint("c", i), length, fmt.Sprint("note", i))
			noError(t, err)
		}
		rename := func(from, to string, dryRun bool) {
			t.Helper()
			_, err := r.RenameConsumer(t.Context(), operations.RenameRequest{From: from, To: to, Merge: true, DryRun: dryRun})
			noError(t, err)
		}
		rename("c0", "new", true)
		r.wantPauses(t, "c0", "c0///note0")
		for i, want := range []string{"note0", "note0", "note2", "note2"} {
			rename(fmt.Sprint("c", i), "new", false)
			r.wantPauses(t, "new", "new///"+want)
		}
		r.wantPauses(t, "", "new///note2")
	})
}
