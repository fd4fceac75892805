package main

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// The expectations are those of testdata/compat/README.md.
func TestStoredDataVersion12(t *testing.T) {
	t.Parallel()
	for _, dialect := range []string{"postgres", "sqlite", "mysql"} {
		t.Run(dialect, func(t *testing.T) {
			t.Parallel()
			term := loadFixture(t, dialect, "v12")
			if dialect == "postgres" {
				term.schema = "public" // moment recognizes PostgreSQL by it.
			}
			term.must("migrate", "up")
			checkStoredLosses(term, dialect)
			checkStoredCheckpoints(term, dialect)
		})
	}
}

// setTime changes a column of all rows.
func (term *terminal) setTime(table, column string, at time.Time) {
	_, err := term.fixtureDB().ExecContext(term.t.Context(), term.rebind("update "+table+" set "+column+" = $1"), term.moment(at))
	noError(term.t, err)
}

func checkStoredLosses(term *terminal, group string) {
	t := term.t
	term.setTime("inbox_losses", "found_at", time.Now())
	reports := term.startBilling(0).Health().Losses
	if len(reports) != 2 || reports[0].Rewound == reports[1].Rewound {
		t.Fatalf("reports %+v", reports)
	}
	for _, l := range reports {
		hasPeriod := !l.From.IsZero() && l.From.Before(l.To)
		if !hasPeriod || l.Worker != "fixture" || !slices.Equal(l.Sources, []string{"kafka:orders/0"}) {
			t.Errorf("report %+v", l)
		}
	}
	term.confirmed(renameBilling+" --stopped").expect(t, exitOK)
	term.run("check", "--accept", weakServer).expect(t, exitOK, "kafka:orders --group '"+group+"' --consumer 'charges' --to-offset 0=3")
	term.setTime("inbox_losses", "found_at", time.Now().AddDate(0, 0, -8))
	term.run("check").lacks(t, "lost_commits")
}

func checkStoredCheckpoints(term *terminal, group string) {
	t := term.t
	store := term.sqlStore().Checkpoints()
	term.wantRows(4, "true", "inbox_checkpoints")
	term.setTime("inbox_checkpoints", "saved_at", time.Now().AddDate(-1, 0, 0))
	noError(t, store.Sweep(t.Context()))
	term.wantRows(1, "true", "inbox_checkpoints")
	name := fmt.Sprintf("kafka:orders/0 group=%q topic-id=f09ba7a4ed2eb72bec66c48a6d5d9e3b", group)
	if state, err := store.Read(t.Context(), []string{name}); err != nil || state.Rows[name].Position != 5 {
		t.Errorf("checkpoints %+v, %v", state, err)
	}
}
