package inboxpgx_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/cutproxy"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/pgxharness"
	"github.com/ackafter/ackafter/keyfunc"
)

// statements counts the statements in what a client has sent: those of the simple
// protocol, and those of the extended one.
func statements(t *testing.T, sent []byte) (n int) {
	t.Helper()
	for len(sent) > 0 {
		const head = 5
		if len(sent) < head {
			t.Fatal("a message was cut off")
		}
		if kind := sent[0]; kind == 'Q' || kind == 'E' {
			n++
		}
		size := 1 + int(binary.BigEndian.Uint32(sent[1:]))
		if size < head || size > len(sent) {
			t.Fatal("a message was cut off")
		}
		sent = sent[size:]
	}
	return n
}

// A single message has four statements before its handler's, and two after.
func TestStatements(t *testing.T) {
	t.Parallel()
	const want = 4 + 1 + 1 // The last two are one simple query.
	db := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres))
	var proxy *cutproxy.Proxy
	pool := db.Pool(t, func(c *pgxpool.Config) {
		proxy = cutproxy.New(t, net.JoinHostPort(c.ConnConfig.Host, pgxharness.Port(c)))
		pgxharness.Through(c, proxy)
		c.MaxConns = 1
	})
	r := &rig{t, db, pool, pgxharness.NewStore(t, pool, "")}
	r.sql("create table effects (k text not null, note text not null)")
	for _, lane := range []string{"", "orders/3/A1"} {
		for round := range 8 {
			cs := claims(fmt.Sprint(lane, round))
			cs[0].Lane = lane
			proxy.Record()
			b, err := r.store.Begin(t.Context(), cs, driver.BeginOptions{
				LockTimeout: time.Second, IdleTimeout: time.Minute, Order: driver.Order{Keep: true, MaxWaiting: 1000},
			})
			if err == nil {
				err = runAll(r, b, []string{"k"}, nil)
			}
			if err == nil {
				err = b.Commit(t.Context())
			}
			if err != nil {
				t.Fatal(err)
			}
			// In the first ones statements are prepared.
			if n := statements(t, proxy.Recorded()); round > 4 && n != want {
				t.Errorf("lane %q, message %d: %d statements, want %d", lane, round, n, want)
			}
		}
	}
}

// What a message alone costs the process, from its arrival to its COMMIT.
func TestAllocations(t *testing.T) { //nolint:paralleltest // AllocsPerRun counts what others allocate
	const most = 240 // It takes some 200.
	db := pgtest.Schema(t, pgtest.URL(t, pgtest.Postgres))
	pool := db.Pool(t, func(c *pgxpool.Config) { c.MaxConns = 1 })
	r := &rig{t, db, pool, pgxharness.NewStore(t, pool, "")}
	r.sql("create table effects (k text not null, note text not null)")
	handler := func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error { return effect(m.MessageKey)(ctx, tx) }
	c, err := inbox.New(r.store, "billing", keyfunc.Header("id"), handler, &inbox.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	handle := func() {
		n++
		m := &broker.Message{ID: "m", Source: "orders/3", Body: []byte("{}"), Headers: broker.Headers{{Name: "id", Value: fmt.Append(nil, n)}}}
		if _, err := c.Process(t.Context(), m); err != nil {
			t.Fatal(err)
		}
	}
	for range 10 {
		handle() // Until its statements are prepared.
	}
	per := testing.AllocsPerRun(200, handle)
	if per > most {
		t.Errorf("%.0f allocations for a message, want at most %d", per, most)
	}
}
