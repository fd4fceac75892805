package features_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/eventtime"
	"github.com/ackafter/ackafter/fingerprint"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// The recipe for change data capture of docs/producers.md.

func debeziumRecipe() (keyfunc.Func, *inbox.Config) {
	key := keyfunc.Join(keyfunc.JSON("source.schema", "source.table", "op"), keyfunc.BrokerKey(), keyfunc.Custom("lsn", changePosition))
	config := &inbox.Config{
		Filter:      func(m *broker.Message) (bool, error) { return m.Body != nil, nil },
		Fingerprint: fingerprint.Must(fingerprint.Fields("before", "after")),
		EventTime:   eventtime.OrBroker(eventtime.Must(eventtime.JSON("source.ts_ms", eventtime.UnixMillis))),
	}
	return key, config
}

// changePosition returns the LSN. Only a row that a snapshot has read may lack one.
func changePosition(m *broker.Message) (string, error) {
	var change struct {
		Op     string
		Source struct{ LSN json.Number }
	}
	switch err := json.Unmarshal(m.Body, &change); {
	case err != nil:
		return "", err
	case change.Source.LSN != "":
		return change.Source.LSN.String(), nil
	case change.Op == "r" && m.ID != "":
		return "read " + m.ID, nil
	}
	return "", errors.New("the change has no source.lsn")
}

func applyChange(ctx context.Context, tx pgx.Tx, m *inbox.Message) (err error) {
	var change struct {
		Before, After *struct {
			ID   int64
			Name string
		}
	}
	switch {
	case json.Unmarshal(m.Body, &change) != nil, change.Before == nil && change.After == nil:
		return inbox.Permanent(errors.New("not a change of a row"))
	case change.After == nil:
		_, err = tx.Exec(ctx, "delete from customers where id = $1", change.Before.ID)
	default:
		_, err = tx.Exec(ctx, "insert into customers values ($1, $2) on conflict (id) do update set name = $2",
			change.After.ID, change.After.Name)
	}
	return err
}

// connector sends changes to a consumer, each at a new offset.
type connector struct {
	t        *testing.T
	store    inbox.Store[pgx.Tx]
	consumer *inbox.Consumer[pgx.Tx]
	offset   int
}

func newConnector(t *testing.T, pool *pgxpool.Pool) *connector {
	store, err := inboxpgx.New(pool)
	if err != nil {
		t.Fatal(err)
	}
	return &connector{t: t, store: store}
}

func (c *connector) deploy(key keyfunc.Func, config *inbox.Config, handler func(context.Context, pgx.Tx, *inbox.Message) error) {
	config.Logger = testenv.Logger(c.t)
	var err error
	if c.consumer, err = inbox.New(c.store, "customers", key, handler, config); err != nil {
		c.t.Fatal(err)
	}
}

// change returns a record. row is its key, and lsn and after are JSON.
func (c *connector) change(table, op, lsn, row, after string) *broker.Message {
	c.offset++
	before := "null"
	if op == "d" {
		before = row
	}
	const format = `{"before":%s,"after":%s,"op":%q,"source":{"schema":"public","table":%q,"lsn":%s,"ts_ms":1714979289000},"ts_ms":%d}`
	return &broker.Message{ID: fmt.Sprint(table, "/0/", c.offset), Key: []byte(row), Body: fmt.Appendf(nil, format, before, after, op, table, lsn, c.offset)}
}

func (c *connector) send(m *broker.Message, want inbox.Outcome) {
	c.t.Helper()
	if r, err := c.consumer.Process(c.t.Context(), m); err != nil || r.Outcome != want {
		c.t.Errorf("%s: %s, %v; want %s", m.Body, r.Outcome, err, want)
	}
}

func ignoreChange(context.Context, pgx.Tx, *inbox.Message) error { return nil }

func TestChangeDataCapture(t *testing.T) {
	t.Parallel()
	pool := kit.OpenPool(t, servers.Postgres(t))
	if _, err := pool.Exec(t.Context(), "create table customers (id bigint primary key, name text)"); err != nil {
		t.Fatal(err)
	}
	c := newConnector(t, pool)
	key, config := debeziumRecipe()
	c.deploy(key, config, applyChange)
	// A connector that restarts sends the same changes at new offsets.
	for _, want := range []inbox.Outcome{inbox.FirstAttempt, inbox.Replay} {
		c.send(c.change("customers", "r", "10", `{"id":7}`, `{"id":7,"name":"a"}`), want)
		c.send(c.change("customers", "r", "10", `{"id":8}`, `{"id":8,"name":"a"}`), want)
		c.send(c.change("customers", "d", "20", `{"id":7}`, "null"), want)
		c.send(&broker.Message{Key: []byte(`{"id":7}`)}, inbox.Filtered)
		c.send(c.change("customers", "c", "30", `{"id":7}`, `{"id":7,"name":"b"}`), want)
		c.send(c.change("customers", "u", "40", `{"id":7}`, `{"id":7,"name":"c"}`), want)
		c.send(c.change("customers", "d", "50", `{"id":8}`, "null"), want)
		var rows string
		if err := pool.QueryRow(t.Context(), "select string_agg(id || name, ',') from customers").Scan(&rows); err != nil || rows != "7c" {
			t.Errorf("the table holds %q (%v), want 7c", rows, err)
		}
	}
	c.send(c.change("customers", "r", "null", `{"id":7}`, `{"id":7,"name":"d"}`), inbox.FirstAttempt)
	c.send(c.change("customers", "r", "null", `{"id":7}`, `{"id":7,"name":"e"}`), inbox.FirstAttempt)
}

func TestChangeDataCaptureOfOtherTables(t *testing.T) {
	t.Parallel()
	c := newConnector(t, kit.OpenPool(t, servers.Postgres(t)))
	key, config := debeziumRecipe()
	c.deploy(key, config, ignoreChange)
	for _, want := range []inbox.Outcome{inbox.FirstAttempt, inbox.Replay} {
		c.send(c.change("customers", "r", "10", `{"id":7}`, `{"id":7}`), want)
		c.send(c.change("products", "r", "10", `{"id":7}`, `{"id":7}`), want)
		c.send(c.change("orders", "c", "20", `{"order_id":1}`, `{"order_id":1}`), want)
		c.send(c.change("lines", "c", "30", `{"id":1,"n":1}`, `{"id":1,"n":1}`), want)
		c.send(c.change("lines", "c", "30", `{"id":1,"n":2}`, `{"id":1,"n":2}`), want)
	}
	withoutKey := c.change("log", "c", "40", "", `{"text":"a"}`)
	withoutKey.Key = nil
	for _, m := range []*broker.Message{withoutKey, c.change("orders", "u", "null", `{"order_id":1}`, `{"order_id":1}`)} {
		if got, err := keyfunc.Derive(key, m); err == nil {
			t.Errorf("%s has the key %q", m.Body, got)
		}
	}
}

func TestChangeDataCaptureLeavesTheFallback(t *testing.T) {
	t.Parallel()
	c := newConnector(t, kit.OpenPool(t, servers.Postgres(t)))
	row := keyfunc.First(keyfunc.JSON("after.id"), keyfunc.JSON("before.id"))
	previous := keyfunc.First(keyfunc.Join(row, keyfunc.JSON("op", "source.lsn")), keyfunc.Prefix("no-lsn", keyfunc.MessageID()))
	key, config := debeziumRecipe()
	c.deploy(previous, config, ignoreChange)
	order := c.change("orders", "c", "20", `{"order_id":1}`, `{"order_id":1}`)
	c.send(order, inbox.FirstAttempt)
	c.send(c.change("customers", "c", "30", `{"id":7}`, `{"id":7}`), inbox.FirstAttempt)

	config.PreviousKey = previous
	c.deploy(key, config, ignoreChange)
	c.send(order, inbox.Replay)
	c.send(c.change("customers", "c", "30", `{"id":7}`, `{"id":7}`), inbox.Replay)
	for _, want := range []inbox.Outcome{inbox.FirstAttempt, inbox.Replay} {
		c.send(c.change("orders", "u", "40", `{"order_id":1}`, `{"order_id":1}`), want)
		c.send(c.change("customers", "r", "50", `{"id":7}`, `{"id":7}`), want)
		c.send(c.change("products", "r", "50", `{"id":7}`, `{"id":7}`), want)
	}
}
