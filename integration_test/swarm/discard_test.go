package swarm

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/keyfunc"
)

// A discard does not interrupt a duplicate that Process is running. However that run ends, no other follows it.
func TestDiscardWhileProcessRuns(t *testing.T) {
	t.Parallel()
	declined := errors.New("declined")
	for later, ending := range map[inbox.Outcome]error{inbox.Replay: nil, inbox.Dead: declined} {
		t.Run(string(later), func(t *testing.T) {
			t.Parallel()
			store := must(inboxpgx.New(pgtest.Schema(t, pgtest.Server(t)).Pool(t, nil)))
			var runs, discarded int
			var row int64
			handler := func(context.Context, pgx.Tx, *inbox.Message) error {
				runs++
				discarded = must(store.DiscardParked(t.Context(), []int64{row}, "test"))
				return ending
			}
			c := must(inbox.New(store, "orders", keyfunc.MessageID(), handler, &inbox.Config{Logger: quiet}))
			m := &broker.Message{ID: "1"}
			must(c.Park(t.Context(), m, inbox.Permanent(declined)))
			row = must(store.ListParked(t.Context(), driver.ParkedFilter{State: driver.ParkedDead, Limit: 1}))[0].ID

			if _, err := c.Process(t.Context(), m); !errors.Is(err, ending) || discarded != 1 {
				t.Fatalf("Process returned %v after %d discards, want %v after 1", err, discarded, ending)
			}
			if got := must(c.Process(t.Context(), m)).Outcome; got != later || runs != 1 {
				t.Errorf("the next duplicate is %v after %d runs, want %v after 1", got, runs, later)
			}
		})
	}
}
