package operations

import (
	"context"
	"errors"
	"fmt"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// markTwins returns the statements that add column.HeaderMayHaveRun to the rows that hold the keyless p under a key.
// The corrected p gets another fingerprint, so its run leaves them parked, and they could run after its key has expired.
//
// Only the consumer may be able to derive that key, so the query reads all its parked messages.
func (a *Admin) markTwins(ctx context.Context, p *driver.ParkedRecord) (marks []sqlstore.Statement, err error) {
	if !column.IsKeyless(p.MessageKey) {
		return nil, nil
	}
	const isTwin = `state <> 'discarded' and coalesce(body, {empty}) = $2 and coalesce(broker_key, {empty}) = $3`
	body := sqlstore.NotNull(p.Message.Body)
	brokerKey := sqlstore.NotNull(p.Message.Key)
	var ids []int64
	err = a.query(ctx, `select id, message_key from @inbox_parked where consumer = $1 and `+isTwin+` order by id`, func(rows sqlstore.Rows) error {
		var id int64
		var key string
		err := rows.Scan(&id, &key)
		if !column.IsKeyless(key) {
			ids = append(ids, id)
		}
		return err
	}, p.Consumer, body, brokerKey)
	if err != nil {
		return nil, fmt.Errorf("look for copies of the message: %w", err)
	}
	for _, id := range ids {
		twin, err := a.store.GetParked(ctx, id)
		if errors.Is(err, inbox.ErrNotFound) {
			continue
		} else if err != nil {
			return nil, err
		}
		headers := twin.Message.Headers
		if _, marked := headers.Get(column.HeaderMayHaveRun); !marked {
			headers = append(headers, broker.Header{Name: column.HeaderMayHaveRun, Value: []byte("true")})
			marks = append(marks, statement(`update @inbox_parked set headers = $4 where id = $1 and `+isTwin, id, body, brokerKey, column.EncodeHeaders(headers)))
		}
	}
	return marks, nil
}
