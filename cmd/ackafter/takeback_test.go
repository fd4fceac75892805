package main

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
)

// walletEvent pays 10 into a wallet, or spends 10 of it. The faulty release books 20 for a payment.
type walletEvent struct {
	ID     string `json:"id"`
	Tenant string `json:"tenant"`
	Wallet int    `json:"wallet"`
	Type   string `json:"type"`
}

const wallets = 12

var walletTenants = []string{"acme", "globex"}

// newWalletConsumer is the consumer of a process with ledgerRelease.Wallets. Its fixed handler computes the wrong write
// from the body, so a take-back too many or too few shows in the balance.
func (r *ledgerRelease) newWalletConsumer(l *ledger, store *inboxsql.Store) (*inbox.Consumer[*sql.Tx], error) {
	isWrong := hasWrongWrite
	if l.isMySQL() {
		isWrong = hasWrongWriteOnMySQL
	}
	handle := func(ctx context.Context, tx *sql.Tx, m *inbox.Message, e walletEvent) error {
		var balance int
		if err := tx.QueryRowContext(ctx, l.rebind("select balance from wallets where tenant = $1 and id = $2"), e.Tenant, e.Wallet).Scan(&balance); err != nil {
			return err
		}
		if r.TakesBack {
			wrong, err := isWrong(ctx, tx, m)
			if err != nil {
				return err
			}
			if wrong {
				balance -= 20
			}
		}
		result := e.Type
		switch {
		case e.Type == "paid" && r.IsFaulty:
			balance += 20
			result = "wrong"
		case e.Type == "paid":
			balance += 10
		case balance >= 10:
			balance -= 10
		default:
			result = "declined"
		}
		if _, err := tx.ExecContext(ctx, l.rebind("update wallets set balance = $1 where tenant = $2 and id = $3"), balance, e.Tenant, e.Wallet); err != nil {
			return err
		}
		_, err := tx.ExecContext(ctx, l.rebind("insert into runs values ($1)"), result)
		return err
	}
	cfg := &inbox.Config{Tenant: keyfunc.JSON("tenant").Key}
	if r.IsFaulty {
		cfg.Worker = "canary"
	}
	return inbox.New(store, "billing", keyfunc.JSON("id"), inbox.JSON(handle), cfg)
}

// A canary among three processes has booked wrongly. Two tenants have equal keys, some of which are long. During the repair,
// customers spend what they have paid, a producer repeats the payments, and a second operator follows the page too.
func TestDocumentedRepairOfWrongHandler(t *testing.T) {
	t.Parallel()
	testenv.RequireDocCode(t, "../../docs/replay.md", "takebackcode_test.go", "../../examples/replay/main.go")
	testenv.RequireDocCode(t, "../../docs/replay.md", "../../examples/replay/takeback.go", "../../examples/replay/main.go")
	t.Run("postgres", func(t *testing.T) {
		t.Parallel()
		testenv.Slow(t)
		repairByTakingBack(newLedger(onPostgres(t)), createToRevert, loadKeys)
	})
	t.Run("mysql", func(t *testing.T) {
		t.Parallel()
		testenv.FullOnly(t)
		repairByTakingBack(newLedger(onMySQL(t)), createToRevertOnMySQL, loadKeysOnMySQL)
	})
}

// walletShop publishes events of all wallets.
type walletShop struct {
	*incident
	log *realLog
}

func (s *walletShop) publishRound(kind string, round int) {
	var messages []*broker.Message
	for _, tenant := range walletTenants {
		for wallet := range wallets {
			id := fmt.Sprint(kind, round, "-", wallet, strings.Repeat("long", wallet%2*150))
			body, _ := json.Marshal(walletEvent{id, tenant, wallet, kind}) //nolint:errchkjson // Strings and integers always marshal.
			messages = append(messages, &broker.Message{Key: fmt.Append(nil, tenant, wallet), Body: body})
		}
	}
	s.log.publish(messages...)
}

const eventsInRound = 2 * wallets

// payUntilCanaryHasBooked returns the number of rounds. The canary gets partitions only after a rebalance.
func (s *walletShop) payUntilCanaryHasBooked() (rounds int) {
	for s.number("count(*) from runs where result = 'wrong'") < 6 || s.number("count(*) from runs where result = 'paid'") == 0 {
		s.publishRound("paid", rounds)
		rounds++
		s.await("count(*) from runs", rounds*eventsInRound)
		retry.Sleep(s.t.Context(), 200*time.Millisecond)
	}
	return rounds
}

// operator has a key file of their own.
type operator struct {
	*incident
	keys            string
	plan, undo, run []string
}

func (s *walletShop) newOperator(from, to string) *operator {
	keys := filepath.Join(s.t.TempDir(), "keys.jsonl")
	lines := s.commands("A handler was wrong", []string{
		"kafka:orders", strings.Join(s.log.args, " "), "2026-12-30T09:00Z", from, "2026-12-30T14:00Z", to, "keys.jsonl", keys, "'wrong rate'", "why",
	})
	return &operator{incident: s.incident, keys: keys, plan: lines[0], undo: lines[1], run: lines[2]}
}

// planForCanary keeps the lines of the canary, and returns them.
func (o *operator) planForCanary() []byte {
	o.operate(o.plan...).expect(o.t, exitOK, "canary", "to_revert")
	all, err := os.ReadFile(o.keys)
	noError(o.t, err)
	var kept []byte
	for line := range bytes.Lines(all) {
		if bytes.Contains(line, []byte(`"worker":"canary"`)) {
			kept = append(kept, line...)
		}
	}
	noError(o.t, os.WriteFile(o.keys, kept, 0o600))
	return kept
}

func repairByTakingBack(l *ledger, createTable string, load func(context.Context, *sql.DB, io.Reader) error) {
	t := l.t
	s := &walletShop{incident: &incident{ledger: l}, log: newTopicLog(t, 6)}
	l.exec("create table wallets (tenant varchar(20), id integer, balance integer not null, primary key (tenant, id))", "create table runs (result varchar(20) not null)")
	for _, tenant := range walletTenants {
		for wallet := range wallets {
			l.exec(fmt.Sprintf("insert into wallets values ('%s', %d, 0)", tenant, wallet))
		}
	}
	old := s.log.release
	old.Wallets = true
	canary := old
	canary.IsFaulty = true
	fixed := old
	fixed.TakesBack = true

	from := nextMoment()
	stop := l.deployEach(old, old, canary)
	rounds := s.payUntilCanaryHasBooked()
	stop()
	to := nextMoment()
	wrong := l.number("count(*) from runs where result = 'wrong'")
	l.exec(createTable)
	l.deployEach(fixed, fixed, fixed)

	first := s.newOperator(from, to)
	second := s.newOperator(from, to)
	s.killAt(first.plan, func() bool { return exists(first.keys + ".partial") })
	keys := first.planForCanary()
	noError(t, load(t.Context(), l.db, bytes.NewReader(keys[:bytes.IndexByte(keys, '\n')]))) // The load is interrupted.
	noError(t, load(t.Context(), l.db, bytes.NewReader(keys)))
	noError(t, load(t.Context(), l.db, bytes.NewReader(second.planForCanary())))
	l.await("count(*) from to_revert", wrong)

	first.killUndoOf(keys)
	first.operate(first.undo...).expect(t, exitOK, "every process")
	second.operate(second.undo...).expect(t, exitOK, "undone: 0 keys")
	// Every customer now spends all that they have paid. With a revert in advance, the canary's customers would be declined.
	for round := range rounds {
		s.publishRound("spent", round)
	}
	l.await("count(*) from runs where result in ('spent', 'declined')", rounds*eventsInRound)

	var traffic sync.WaitGroup
	const liveRounds = 10
	traffic.Go(func() {
		for round := rounds; round < rounds+liveRounds; round++ {
			s.publishRound("paid", round)
			s.publishRound("spent", round)
			retry.Sleep(t.Context(), 100*time.Millisecond)
		}
	})
	s.killAt(append(slices.Clone(first.run), "--rate", "1/s"), func() bool { return l.number("count(*) from to_revert") < wrong })
	s.publishRound("paid", rounds-1) // Some of these duplicates run in place of the replayed messages.
	traffic.Go(func() { second.operate(second.run...) })
	first.operate(first.run...).expect(t, exitOK, "The repair is complete")
	traffic.Wait()
	first.operate(first.undo...).expect(t, exitOK, "undone: 0 keys")
	first.operate(first.run...).expect(t, exitOK, "delivered 0 messages")

	l.await("count(*) from runs", 2*(rounds+liveRounds)*eventsInRound+wrong)
	for _, none := range []string{"to_revert", "wallets where balance <> 0", "runs where result = 'declined'", "inbox_parked where state <> 'discarded'"} {
		if n := l.number("count(*) from " + none); n != 0 {
			t.Errorf("%d rows in %s", n, none)
		}
	}
}

// killUndoOf kills the undo after it has begun to lock keys, while it waits for the last one, which the test has locked.
func (o *operator) killUndoOf(keys []byte) {
	type key struct {
		Tenant string `json:"tenant"`
		Key    string `json:"message_key"`
	}
	var all []key
	for line := range bytes.Lines(keys) {
		var k key
		noError(o.t, json.Unmarshal(line, &k))
		all = append(all, k)
	}
	last := slices.MaxFunc(all, func(a, b key) int { return strings.Compare(a.Tenant+" "+a.Key, b.Tenant+" "+b.Key) })
	const free = "count(*) from (select 1 as one from inbox where worker = 'canary' and message_key like 'paid%' for update skip locked) as free"
	tx, err := o.db.BeginTx(o.t.Context(), &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	noError(o.t, err)
	defer func() { noError(o.t, tx.Rollback()) }()
	lock := o.rebind("select 1 from inbox where tenant = $1 and consumer = 'billing' and message_key = $2 for update")
	noError(o.t, tx.QueryRowContext(o.t.Context(), lock, last.Tenant, last.Key).Scan(new(int)))
	o.killAt(o.undo, func() bool { return o.number(free) < len(all)-1 })
}
