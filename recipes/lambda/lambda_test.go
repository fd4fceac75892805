package lambda

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-lambda-go/events"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/recipes/internal/feedtest"
)

const (
	arnPrefix = "arn:aws:sqs:eu-west-1:000000000000:"
	effects   = "select id from effects order by place"
)

// function is the recipe with a handler that fails for one id, and hangs for "hangs".
type function struct {
	t        *testing.T
	store    *inboxpgx.Store
	pool     *pgxpool.Pool
	consumer *inbox.Consumer[pgx.Tx]
	failing  string
}

func newFunction(t *testing.T) *function {
	f := &function{t: t}
	f.store, f.pool = feedtest.Store(t)
	_, err := f.pool.Exec(t.Context(), "create table effects (place serial, id text)")
	feedtest.Must(t, err)
	f.consumer, err = inbox.New(f.store, "billing", keyfunc.JSON("id"), func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
		_, err := tx.Exec(ctx, "insert into effects (id) values ($1)", m.MessageKey)
		switch m.MessageKey {
		case f.failing:
			return errors.New("declined")
		case "hangs":
			<-ctx.Done()
			return ctx.Err()
		}
		return err
	}, &inbox.Config{Logger: testenv.Logger(t)})
	feedtest.Must(t, err)
	return f
}

// invoke sends a batch of ids, whose first letter is their group, and checks the item failures.
func (f *function) invoke(ctx context.Context, queue, ids, wantFailed string) {
	f.t.Helper()
	var event events.SQSEvent
	for id := range strings.FieldsSeq(ids) {
		event.Records = append(event.Records, events.SQSMessage{
			MessageId: id, EventSourceARN: arnPrefix + queue, Body: `{"id":"` + id + `"}`, Attributes: map[string]string{"MessageGroupId": id[:1]},
		})
	}
	response, err := Handler(f.consumer, testenv.Logger(f.t))(ctx, event)
	feedtest.Must(f.t, err)
	var failed []string
	for _, item := range response.BatchItemFailures {
		failed = append(failed, item.ItemIdentifier)
	}
	if !slices.Equal(failed, strings.Fields(wantFailed)) {
		f.t.Errorf("item failures %v, want [%s]", failed, wantFailed)
	}
}

func (f *function) requireRows(query, want string) {
	f.t.Helper()
	rows, _ := f.pool.Query(f.t.Context(), query) // CollectRows reports the error.
	got, err := pgx.CollectRows(rows, pgx.RowTo[string])
	feedtest.Must(f.t, err)
	if !slices.Equal(got, strings.Fields(want)) {
		f.t.Fatalf("%s: %v, want [%s]", query, got, want)
	}
}

func TestItemFailures(t *testing.T) {
	t.Parallel()
	for _, row := range []struct{ queue, failed, effects string }{
		{"orders", "a2", "a1 b1 a3 a2"},
		{"orders.fifo", "a2 a3", "a1 b1 a2 a3"},
	} {
		t.Run(row.queue, func(t *testing.T) {
			t.Parallel()
			f := newFunction(t)
			f.failing = "a2"
			f.invoke(t.Context(), row.queue, "a1 a2 b1 a3", row.failed)
			f.requireRows("select message_key from inbox_parked", "")
			f.failing = ""
			f.invoke(t.Context(), row.queue, "a1 a2 b1 a3", "") // The answer was lost.
			f.requireRows(effects, row.effects)
		})
	}
}

func TestAnswersBeforeTheDeadline(t *testing.T) {
	t.Parallel()
	f := newFunction(t)
	f.invoke(lateContext{t.Context(), time.Now().Add(1200 * time.Millisecond)}, "orders", "hangs a1", "hangs a1")
	f.requireRows(effects, "")
}

// lateContext has a deadline at which it does not end, so only the recipe's own deadline stops the work.
type lateContext struct {
	context.Context
	deadline time.Time
}

func (c lateContext) Deadline() (time.Time, bool) { return c.deadline, true }

func TestPurge(t *testing.T) {
	t.Parallel()
	f := newFunction(t)
	f.invoke(t.Context(), "orders", "old new", "")
	_, err := f.pool.Exec(t.Context(), "update inbox set expires_at = now() - interval '1 hour' where message_key = 'old'")
	feedtest.Must(t, err)
	const keys = "select message_key from inbox order by 1"
	feedtest.Must(t, Purge(t.Context(), f.store, 15*time.Minute))
	f.requireRows(keys, "new old")
	feedtest.Must(t, Purge(t.Context(), f.store, 0)) // As after the grace.
	f.requireRows(keys, "new")
}

func TestToMessage(t *testing.T) {
	t.Parallel()
	want := &broker.Message{
		ID: "1", Source: "sqs:orders.fifo", Key: []byte("a"), Body: []byte("{}"), Time: time.UnixMilli(1700000000123),
		Headers: broker.Headers{{Name: "type", Value: []byte("paid")}},
	}
	for _, attribute := range []events.SQSMessageAttribute{{StringValue: new("paid")}, {BinaryValue: []byte("paid")}} {
		got := toMessage(events.SQSMessage{
			MessageId: "1", EventSourceARN: arnPrefix + "orders.fifo", Body: "{}",
			Attributes:        map[string]string{"MessageGroupId": "a", "SentTimestamp": "1700000000123"},
			MessageAttributes: map[string]events.SQSMessageAttribute{"type": attribute},
		})
		if !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
