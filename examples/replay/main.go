// Command replay shows how a day of a topic is replayed after a bug in a handler was fixed, with
// nothing to set up: the topic is a file of JSON lines, the database an SQLite file. It checks its
// own numbers and ends with exit code 1 if one is wrong.
//
//	go run ./examples/replay
//
// Step by step, with the command line in between:
//
//	go run ./examples/replay -dir shop day
//	ackafter replay plan file:shop/day.jsonl --consumer billing --database sqlite:shop/shop.db
//	go run ./examples/replay -dir shop undo
//	ackafter replay plan file:shop/day.jsonl --consumer billing --database sqlite:shop/shop.db
//	go run ./examples/replay -dir shop replay
//
// With a Kafka topic in the file's place, the plan is "ackafter replay plan kafka:orders
// --from-time 24h", and the last step is "ackafter replay rewind kafka:orders --group
// billing --to-time 24h" and a start of the service.
package main

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	_ "modernc.org/sqlite"

	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/keyfunc"
)

// order is the body of a message.
type order struct {
	OrderID  string `json:"orderId"`
	Type     string `json:"type"`
	Amount   int    `json:"amount"` // in cents
	Currency string `json:"currency"`
}

// bookBroken is the handler with the bug: it books every amount as euros.
func bookBroken(ctx context.Context, tx *sql.Tx, _ *inbox.Message, o order) error {
	return insert(ctx, tx, o, "EUR")
}

// book is the handler after the fix. It takes its wrong write back in the same transaction.
func book(ctx context.Context, tx *sql.Tx, m *inbox.Message, o order) error {
	isRepair, err := hasWrongWrite(ctx, tx, m)
	if err != nil {
		return err
	}
	if isRepair {
		if _, err := tx.ExecContext(ctx, `delete from bookings where order_id = $1 and event_type = $2`, o.OrderID, o.Type); err != nil {
			return err
		}
	}
	return insert(ctx, tx, o, o.Currency)
}

func insert(ctx context.Context, tx *sql.Tx, o order, currency string) error {
	_, err := tx.ExecContext(ctx, "insert into bookings values (?, ?, ?, ?)", o.OrderID, o.Type, o.Amount, currency)
	return err
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	dir := flag.String("dir", "", "folder of the file and the database, a new one for each day; default: a new one that is removed at the end")
	flag.Parse()
	if err := run(ctx, os.Stdout, *dir, flag.Args()...); err != nil {
		fmt.Fprintln(os.Stderr, "replay:", err)
		os.Exit(1)
	}
}

// run does some steps, or all.
func run(ctx context.Context, out io.Writer, dir string, steps ...string) error {
	if dir == "" {
		var err error
		if dir, err = os.MkdirTemp("", "ackafter-replay-"); err != nil {
			return err
		}
		defer func() { _ = os.RemoveAll(dir) }()
	}
	if len(steps) == 0 {
		steps = []string{"day", "plan", "undo", "plan", "replay"}
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	db, err := open(ctx, filepath.Join(dir, "shop.db"))
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	s := &shop{out: out, db: db, file: filepath.Join(dir, "day.jsonl")}
	for _, step := range steps {
		do := map[string]func(context.Context) error{"day": s.day, "plan": s.plan, "undo": s.undo, "replay": s.replay}[step]
		if do == nil {
			return fmt.Errorf("unknown step %q: day, plan, undo, replay", step)
		}
		if err := do(ctx); err != nil {
			return fmt.Errorf("%s: %w", step, err)
		}
	}
	return nil
}

// open opens the database and makes the tables.
func open(ctx context.Context, file string) (*sql.DB, error) {
	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN(file))
	if err != nil {
		return nil, err
	}
	store, err := inboxsql.New(db) //nolint:contextcheck // It looks at the driver's type.
	if err == nil {
		err = store.Migrate(ctx)
	}
	if err == nil {
		_, err = db.ExecContext(ctx, "create table if not exists bookings (order_id text not null, event_type text not null, amount integer not null, currency text not null)")
	}
	if err == nil {
		_, err = db.ExecContext(ctx, createToRevert)
	}
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

// shop is a service, its database and its topic.
type shop struct {
	out  io.Writer
	db   *sql.DB
	file string
}

// day writes the day's messages and runs the broken handler on them.
func (s *shop) day(ctx context.Context) error {
	if err := writeDay(s.file); err != nil {
		return err
	}
	outcomes, err := s.consume(ctx, bookBroken)
	if err != nil {
		return err
	}
	s.tell("the day, with the broken handler: %d run, %d replays", outcomes[inbox.FirstAttempt], outcomes[inbox.Replay])
	return s.check(ctx, 24, 0)
}

// plan prints what a replay would do, and changes nothing.
func (s *shop) plan(ctx context.Context) error {
	consumer, _, err := s.consumer(book) //nolint:contextcheck // It asks the driver, not the database.
	if err != nil {
		return err
	}
	queue, err := s.topic()
	if err != nil {
		return err
	}
	plan, err := consumer.Plan(ctx, queue.Source(), &inbox.PlanConfig{Idle: 100 * time.Millisecond})
	if err != nil {
		return err
	}
	s.tell("plan of a replay: %d new, %d replays, %d conflicts", plan.Counts[inbox.PlanNew], plan.Counts[inbox.PlanReplay], plan.Counts[inbox.PlanConflict])
	return nil
}

// undo lists the wrongly handled messages in to_revert, and deletes their keys, so that only these count as new
// again. From a terminal, "ackafter replay plan --keys" writes the list, and "ackafter forget --undo" deletes the keys.
func (s *shop) undo(ctx context.Context) error {
	wrong, err := foreign(s.file)
	if err != nil {
		return err
	}
	var keyFile bytes.Buffer
	for _, key := range wrong {
		if err := json.NewEncoder(&keyFile).Encode(map[string]string{"tenant": "", "message_key": key}); err != nil {
			return err
		}
	}
	if err := loadKeys(ctx, s.db, &keyFile); err != nil {
		return err
	}
	store, err := inboxsql.New(s.db) //nolint:contextcheck // It looks at the driver's type.
	if err != nil {
		return err
	}
	admin, err := inboxadmin.New(store, s.db, nil)
	if err != nil {
		return err
	}
	if _, err := admin.Undo(ctx, inboxadmin.UndoRequest{Consumer: "billing", MessageKeys: wrong}); err != nil {
		return err
	}
	s.tell("undo: %d keys are gone, and their bookings wait for the replay", len(wrong))
	return s.check(ctx, 24, 0)
}

// replay reads the whole day again, with the handler as it is now.
func (s *shop) replay(ctx context.Context) error {
	outcomes, err := s.consume(ctx, book)
	if err != nil {
		return err
	}
	s.tell("replay of the whole day, with the mended handler: %d run, %d replays", outcomes[inbox.FirstAttempt], outcomes[inbox.Replay])
	return s.check(ctx, 18, 6)
}

func (s *shop) tell(format string, args ...any) { _, _ = fmt.Fprintf(s.out, format+"\n", args...) }

// check prints the numbers of bookings, and returns an error if they are not the expected ones.
func (s *shop) check(ctx context.Context, euros, francs int) error {
	var eur, chf int
	err := s.db.QueryRowContext(ctx, "select count(*) filter (where currency = 'EUR'), count(*) filter (where currency = 'CHF') from bookings").Scan(&eur, &chf)
	if err != nil {
		return err
	}
	s.tell("  bookings: %d in EUR, %d in CHF", eur, chf)
	if eur != euros || chf != francs {
		return fmt.Errorf("expected %d in EUR and %d in CHF", euros, francs)
	}
	return nil
}

// topic is the day's topic.
func (s *shop) topic() (*memory.Queue, error) {
	messages, err := readDay(s.file)
	if err != nil {
		return nil, err
	}
	q := memory.New("orders", nil)
	q.Publish(messages...)
	return q, nil
}

// consumer returns the service's consumer with the given handler.
func (s *shop) consumer(handler func(context.Context, *sql.Tx, *inbox.Message, order) error) (*inbox.Consumer[*sql.Tx], *counter, error) {
	store, err := inboxsql.New(s.db)
	if err != nil {
		return nil, nil, err
	}
	seen := &counter{outcomes: map[inbox.Outcome]int{}}
	c, err := inbox.New(store, "billing", keyfunc.JSON("orderId", "type"), inbox.JSON(handler), &inbox.Config{
		Logger: slog.New(slog.DiscardHandler), Hooks: []inbox.Hook{seen},
	})
	return c, seen, err
}

// consume runs the consumer until the topic is done.
func (s *shop) consume(ctx context.Context, handler func(context.Context, *sql.Tx, *inbox.Message, order) error) (map[inbox.Outcome]int, error) {
	consumer, seen, err := s.consumer(handler) //nolint:contextcheck // It asks the driver, not the database.
	if err != nil {
		return nil, err
	}
	queue, err := s.topic()
	if err != nil {
		return nil, err
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- consumer.Run(running, queue.Source()) }()
	err = queue.Drained(ctx)
	stop()
	err = errors.Join(err, <-ended) // The hook has seen everything only then.
	return seen.outcomes, err
}

// counter is a hook that counts outcomes.
type counter struct {
	mu       sync.Mutex
	outcomes map[inbox.Outcome]int
}

func (c *counter) OnOutcome(_ context.Context, e inbox.OutcomeEvent) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.outcomes[e.Outcome]++
}
