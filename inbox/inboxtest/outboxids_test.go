package inboxtest_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/outbox"
)

// sentMessages is the State that docs/testing.md recommends for outbox ids.
func sentMessages(ctx context.Context, db *sql.DB) (any, error) {
	rows, err := db.QueryContext(ctx, "select message_id, body from inbox_outbox order by message_id")
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var all []string
	for rows.Next() {
		var id string
		var body []byte
		if err := rows.Scan(&id, &body); err != nil {
			return nil, err
		}
		all = append(all, id+" "+string(body))
	}
	return all, rows.Err()
}

// invoicing opens a world whose handler charges an order, and sends a message that has the id of the charge.
func invoicing(invoice func(o Order, chargeID int64) outbox.Message) func(testing.TB) *world {
	return func(t testing.TB) *world {
		db, store := openBilling(t)
		box, err := outbox.New(store, &outbox.Config{Identity: "test"})
		if err != nil {
			t.Fatal(err)
		}
		handler := inbox.JSON(func(ctx context.Context, tx *sql.Tx, _ *inbox.Message, o Order) error {
			var chargeID int64
			if err := tx.QueryRowContext(ctx, "insert into charges (order_id) values (?) returning rowid", o.OrderID).Scan(&chargeID); err != nil {
				return err
			}
			m := invoice(o, chargeID)
			m.Destination = "invoices"
			return box.Add(ctx, tx, m)
		})
		return &world{Store: store, Handler: handler, State: func(ctx context.Context) (any, error) { return sentMessages(ctx, db) }}
	}
}

func TestChaosFindsOutboxIDsThatDiffer(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	var messages []*broker.Message
	for _, id := range []string{"A1", "A2", "A3"} {
		messages = append(messages, &broker.Message{Key: []byte(id), Body: fmt.Appendf(nil, `{"orderId":%q,"event":"paid"}`, id)})
	}
	faults := inboxtest.DefaultFaults &^ (inboxtest.FaultDuplicate | inboxtest.FaultTwin)
	for name, c := range map[string]struct {
		invoice func(o Order, chargeID int64) outbox.Message
		want    string
	}{
		"a key from the cause": {func(o Order, _ int64) outbox.Message { return outbox.Message{Key: []byte(o.OrderID)} }, ""},
		"an id from the cause": {func(o Order, _ int64) outbox.Message { return outbox.Message{Lane: rand.Text(), ID: o.OrderID} }, ""},
		"a random key":         {func(Order, int64) outbox.Message { return outbox.Message{Key: []byte(rand.Text())} }, "two undisturbed runs"},
		"a serial id":          {func(_ Order, id int64) outbox.Message { return outbox.Message{Lane: fmt.Sprint(id)} }, "the state is not"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := &record{T: t}
			inboxtest.Chaos(r, invoicing(c.invoice), orderKey, messages, &inboxtest.ChaosConfig{Faults: faults, Rounds: 10})
			found := strings.Join(r.failures, "\n")
			if (found == "") != (c.want == "") || !strings.Contains(found, c.want) {
				t.Errorf("Chaos has found %q, want %q", found, c.want)
			}
		})
	}
}
