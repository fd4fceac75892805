package apptest

import (
	"fmt"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/sqlstore"
)

// This file simulates the passing of time in the database. The type Harness is declared in harness.go.

// shifted lists the time columns that Advance moves back to simulate the passing of time. TestEveryTimeColumnIsDecided
// lists the other time columns, with the reasons for leaving them.
var shifted = []struct{ table, columns string }{
	{"inbox", "processed_at expires_at lease_until job_ran_at"},
	{"inbox_actions", "acted_at expires_at"},
	{"inbox_called_keys", "expires_at"},
	{"inbox_horizons", "updated_at"},
	{"inbox_losses", "found_at"},
	{"inbox_marks", "expires_at upto seen_at"},
	{"inbox_notices", "started_at"},
	{"inbox_outbox", "retry_at"},
	{"inbox_outbox_leases", "lease_until"},
	{"inbox_parked", "next_attempt_at lease_until dead_at parked_at copy_at copied_at"},
	{"inbox_pauses", "paused_at until"},
	{"inbox_purges", "marked_to swept_at swept_to busy_until updated_at"},
	{"inbox_repair_keys", "handled_at"},
	{"inbox_replays", "handled_at last_at"},
	{"inbox_rereads", "handled_to last_at expires_at"},
	{"inbox_scheduled", "due_at"},
	{"inbox_starts", "updated_at"},
	{"inbox_steps", "started_at finished_at"},
}

// shift moves the stored times back by d, in one transaction, and the test's clock forward. It leaves the special values that do not stand for a
// time: the infinities, and the first second of 1970.
func (h *Harness) shift(d time.Duration) error {
	micros := (d + time.Microsecond - 1).Microseconds()
	if micros < 0 { // The sum has overflowed.
		micros = d.Microseconds()
	}
	var updates []sqlstore.Statement
	for _, t := range shifted {
		var sets []string
		for name := range strings.FieldsSeq(t.columns) {
			sets = append(sets, fmt.Sprintf(`%[1]s = case when %[1]s > {time 1000000} and %[1]s < {infinity} then %[1]s - {interval $1} else %[1]s end`, name))
		}
		updates = append(updates, sqlstore.Statement{SQL: `update @` + t.table + ` set ` + strings.Join(sets, ", "), Args: []any{micros}})
	}
	defer h.link.advance(micros)
	ctx, cancel := h.limited()
	defer cancel()
	return h.write(ctx, "move the stored times", updates)
}
