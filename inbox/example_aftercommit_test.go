package inbox_test

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
)

// The cache is invalidated when readers can see the charge. A duplicate does not do it again.
func ExampleAfterCommit() {
	_, store, remove := openShop()
	defer remove()
	consumer, err := inbox.New(store, "billing", keyfunc.JSON("orderId"),
		func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
			if _, err := tx.ExecContext(ctx, "insert into charges values (?, 100)", m.MessageKey); err != nil {
				return err
			}
			return inbox.AfterCommit(ctx, func(context.Context) error {
				fmt.Println("invalidate", m.MessageKey)
				return nil
			})
		}, quiet)
	if err != nil {
		fmt.Println(err)
		return
	}
	for range 2 {
		r, err := consumer.Process(context.Background(), &broker.Message{Body: []byte(`{"orderId":"A1"}`)})
		fmt.Println(r.Outcome, err)
	}
	// Output:
	// invalidate A1
	// first_attempt <nil>
	// replay <nil>
}
