package inbox

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"reflect"

	"github.com/ackafter/ackafter/internal/text/jsontext"
	"github.com/ackafter/ackafter/internal/webhookfingerprint"
)

// Handler does the work for one message. Its writes through tx are committed together with the
// message's key, or not at all. It must not commit or roll back tx, not even in a defer: the
// store rejects that, and the message becomes a dead letter. It must not use tx or m after it
// returns. ctx is canceled at Config.HandlerTimeout, when the delivery is lost, and at
// Config.ShutdownTimeout. After the handler has returned, a query that it left open gets 3 s to finish.
//
// A handler returns nil when the work is done. A plain error or a panic is retried with backoff;
// Permanent, RetryAfter and Skip change that.
//
// If the body is a form with JSON in its field "payload", as GitHub sends by default, the handler
// gets the form. If it passes the form to encoding/json and returns the error, the run is rolled
// back and repeated with the JSON as m.Body. That uses no attempt.
type Handler[Tx any] func(ctx context.Context, tx Tx, m *Message) error

// BulkHandler does the work for several messages at once, with set-based SQL.
// All of them are new, their keys are distinct, and those of one lane are in
// order. The rules of Handler apply. An error fails the whole set, and its messages
// then run one by one. A Skip applies to the whole set.
//
// The handler holds the row locks of all its messages at once. To avoid deadlocks, lock
// shared rows first, in the order that the rest of the application uses:
//
//	select from stock where id = any($1) order by id for no key update
type BulkHandler[Tx any] func(ctx context.Context, tx Tx, ms []*Message) error

// JSON makes a Handler of a function that takes the decoded body. A body that
// does not decode into T is a permanent error, and so is data after the JSON
// value. Unknown fields and a byte order mark are ignored. It decodes as
// encoding/json does, which matches field names without regard to case and takes
// the last of repeated names; keyfunc.JSON does neither. If the body is a form with
// JSON in its field "payload", as GitHub sends by default, it decodes that field.
// If T is a struct with only unexported fields, every message gets a permanent error.
func JSON[T, Tx any](fn func(ctx context.Context, tx Tx, m *Message, v T) error) Handler[Tx] {
	if fn == nil {
		return nil
	}
	if err := jsontext.CheckDecodable(reflect.TypeFor[T]()); err != nil {
		return func(context.Context, Tx, *Message) error { return Permanent(fmt.Errorf("inbox: decode body: %w", err)) }
	}
	return func(ctx context.Context, tx Tx, m *Message) error {
		var v T
		if len(m.Body) == 0 {
			return Permanent(fmt.Errorf("inbox: decode body as %T: the message has no body", v))
		}
		body := cmp.Or(webhookfingerprint.FormPayload(&m.Message), &m.Message).Body
		if err := json.Unmarshal(jsontext.TrimBOM(body), &v); err != nil {
			return Permanent(fmt.Errorf("inbox: decode body as %T: %s", v, jsontext.WithoutValue(err, &v).Error()))
		}
		return fn(ctx, tx, m, v)
	}
}
