package operations_test

import (
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
)

// Package histories tests the effects of these on SQLite. Here their SQL and stored formats meet each database.

func TestUndoRaisesTheHorizonOfAStandIn(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, r rig) {
		replaced := r.ago(200 * time.Hour)
		r.insert(t, "inbox", "consumer, message_key, source, processed_at, token", "billing", "A", "orders/0", r.start, -replaced.UnixMicro())
		r.insert(t, "inbox", "consumer, message_key, source, processed_at", "billing", "B", "orders/1", r.start)
		_, err := r.Undo(t.Context(), operations.UndoRequest{Consumer: "billing", MessageKeys: []string{"A", "B"}})
		noError(t, err)
		all, err := r.Horizons(t.Context(), "billing")
		noError(t, err)
		if len(all) != 1 || all[0].Source != "orders/0" || !all[0].EventTime.Equal(replaced) {
			t.Errorf("horizons %+v, want one at %v", all, replaced)
		}
	})
}

func TestCorrectMarksACopyThatHasAKey(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, r rig) {
		keyless := column.Keyless(make([]byte, 32))
		for key, body := range map[string]string{keyless: "typo", "copy": "typo", "other": "TYPO"} {
			r.insert(t, "inbox_parked", "consumer, message_key, state, reason, body, parked_at, updated_at, dead_at",
				"billing", key, "dead", "invalid key", []byte(body), r.start, r.start, r.start)
		}
		get := func(key string) *driver.ParkedRecord {
			rows, err := r.ListParked(t.Context(), driver.ParkedFilter{MessageKey: key})
			noError(t, err)
			row, err := r.GetParked(t.Context(), rows[0].ID)
			noError(t, err)
			return row
		}
		noError(t, r.As("jo", "typo").Correct(t.Context(), get(keyless), []byte("right")))
		for key, want := range map[string]bool{"copy": true, "other": false} {
			if _, got := get(key).Message.Headers.Get("ackafter-may-have-run"); got != want {
				t.Errorf("%s has the header: %v", key, got)
			}
		}
	})
}
