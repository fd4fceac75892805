package inboxpgx_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"math/big"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// laterCalls are the ways to use the transaction after a queued write. Each fails unless it sees the note "a".
func laterCalls() map[string]work {
	const failsWithoutNote = "select 1 / count(*) from notes where note = 'a'"
	return map[string]work{
		"Query":                   readsNote,
		"Query without arguments": wantCount(func(ctx context.Context, tx pgx.Tx) pgx.Row { return tx.QueryRow(ctx, failsWithoutNote) }),
		"Query with an option": wantCount(func(ctx context.Context, tx pgx.Tx) pgx.Row {
			return tx.QueryRow(ctx, countNotes, pgx.QueryExecModeExec, "a")
		}),
		"Exec":                   executed("select 1 / count(*) from notes where note = $1", "a"),
		"Exec without arguments": executed(failsWithoutNote),
		"Queue of a query":       queued("select 1 / count(*) from notes where note = $1", "a"),
		"Conn":                   wantCount(func(ctx context.Context, tx pgx.Tx) pgx.Row { return tx.Conn().QueryRow(ctx, countNotes, "a") }),
		"Begin": func(ctx context.Context, tx pgx.Tx) error {
			return pgx.BeginFunc(ctx, tx, func(nested pgx.Tx) error { return readsNote(ctx, nested) })
		},
		"savepoint": inTurn(executed("savepoint s"), executed("rollback to savepoint s"), readsNote),
		"SendBatch": func(ctx context.Context, tx pgx.Tx) error {
			var b pgx.Batch
			b.Queue(failsWithoutNote)
			return tx.SendBatch(ctx, &b).Close()
		},
		"CopyFrom": inTurn(func(ctx context.Context, tx pgx.Tx) error {
			return second(tx.CopyFrom(ctx, pgx.Identifier{"notes"}, []string{"note"}, pgx.CopyFromRows([][]any{{"copied"}})))
		}, executed("delete from notes where note = 'copied' and id > (select id from notes where note = 'a')")),
		"a prepared name": func(ctx context.Context, tx pgx.Tx) error {
			return errors.Join(second(tx.Prepare(ctx, "delete nothing", "select 1 / count(*) from notes where note = $1")), note("b")(ctx, tx),
				inboxpgx.Queue(ctx, tx, "delete nothing", "b"), executed("delete from notes where note = 'b'")(ctx, tx))
		},
	}
}

func TestQueuedWritesKeepTheirOrder(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	for name, call := range laterCalls() {
		for range 2 { // The first time, the connection has not prepared the call's statement.
			if err := r.process(note("first"), note("a"), call, note("last")); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			r.wantNotes("first", "a", "last")
			r.warm(note("warm"))
		}
	}
}

func TestQueueSavesRoundTrips(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	withShortLimit := func(ctx context.Context, tx pgx.Tx) error {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		return note("a")(ctx, tx)
	}
	for name, row := range map[string]struct {
		work work
		want int
	}{
		"Exec":                 {executed(insertNote, "a"), 1},
		"one write":            {note("a"), 0},
		"three writes":         {inTurn(note("a"), queued("update notes set note = $1", "b"), queued("delete from notes where note = $1", "c")), 0},
		"named arguments":      {queued("insert into notes (note) values (@note)", pgx.NamedArgs{"note": "a"}), 0},
		"a write and a read":   {inTurn(note("a"), readsNote), 1},
		"a setting":            {inTurn(executed("select set_config('shop.tenant', $1, true)", "acme"), note("a")), 1},
		"no arguments":         {queued("insert into notes (note) values ('a')"), 1},
		"a query":              {queued(countNotes, "a"), 1},
		"an earlier deadline":  {withShortLimit, 1},
		"after a savepoint":    {inTurn(executed("savepoint s"), note("a")), 3},
		"more than it holds":   {inTurn(slices.Repeat([]work{note("a")}, 300)...), 1},
		"more bytes than that": {inTurn(note(strings.Repeat("x", 1<<20)), note("a"), note("b")), 1},
	} {
		if got := r.turnsOf(row.work); got != row.want {
			t.Errorf("%s: %d round trips, want %d", name, got, row.want)
		}
	}
	if got := newQueueRig(t, inbox.Config{HandlerTimeout: 2 * time.Minute}).turnsOf(note("a")); got != 1 {
		t.Errorf("a handler with a long timeout takes %d round trips", got)
	}
}

type weekday int

func (weekday) String() string { return "not a number" }

// Each argument is changed after the call.
func TestQueueEncodesAsExecDoes(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	for _, row := range []struct {
		column string
		turns  int
		arg    func() (value any, change func())
	}{
		{"bytea", 0, func() (any, func()) { v := []byte("abc"); return v, func() { clear(v) } }},
		{"bytea", 0, func() (any, func()) { return []byte{}, func() {} }},
		{"bytea", 0, func() (any, func()) { return []byte(nil), func() {} }},
		{"text", 0, func() (any, func()) { v := new("abc"); return v, func() { *v = "" } }},
		{"bigint", 0, func() (any, func()) { v := new(int64(math.MaxInt64)); return v, func() { *v = 0 } }},
		{"integer", 0, func() (any, func()) { return weekday(3), func() {} }},
		{"jsonb", 0, func() (any, func()) { v := map[string]int{"a": 1}; return v, func() { clear(v) } }},
		{"text[]", 0, func() (any, func()) { v := []string{"a", "b"}; return v, func() { clear(v) } }},
		{"uuid", 0, func() (any, func()) { v := &[16]byte{1, 2}; return v, func() { clear(v[:]) } }},
		{"inet", 0, func() (any, func()) { return netip.MustParseAddr("192.0.2.1"), func() {} }},
		{"interval", 0, func() (any, func()) { return 90 * time.Minute, func() {} }},
		{"timestamptz", 0, func() (any, func()) {
			v := &sql.NullTime{Time: time.Unix(1, 1999), Valid: true}
			return v, func() { v.Valid = false }
		}},
		{"numeric", 0, func() (any, func()) {
			v := pgtype.Numeric{Int: big.NewInt(12340), Exp: -3, Valid: true}
			return v, func() { v.Int.SetInt64(0) }
		}},
		{"integer[]", 1, func() (any, func()) { v := [][]int32{{1, 2}, {3, 4}}; return v, func() { clear(v[0]) } }},
	} {
		insert := fmt.Sprintf("insert into notes (note) values (coalesce($1::%s::text, 'null'))", row.column)
		arg, _ := row.arg()
		turns := r.turnsOf(func(ctx context.Context, tx pgx.Tx) error {
			arg, change := row.arg()
			defer change()
			return inboxpgx.Queue(ctx, tx, insert, arg)
		})
		r.must(second(r.outside.Exec(t.Context(), insert, arg)))
		if notes := r.text("select concat(count(*), ' ', count(distinct note)) from notes"); notes != "2 1" || turns != row.turns {
			t.Errorf("%s, %T: %d round trips, and the notes %s", row.column, arg, turns, r.text("select string_agg(note, ' ') from notes"))
		}
	}
}

func TestAWrongArgumentFailsOnlyItsOwnStatement(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	const insertNumber = "insert into notes (note) values ($1::smallint::text)"
	fails := func(step work) work {
		return func(ctx context.Context, tx pgx.Tx) error {
			return same(fmt.Sprint(step(ctx, tx) != nil), "true")
		}
	}
	canceled := func(ctx context.Context, tx pgx.Tx) error {
		ctx, cancel := context.WithCancel(ctx)
		cancel()
		return errors.Join(fails(note("canceled"))(ctx, tx), fails(readsNote)(ctx, tx))
	}
	for _, step := range []work{fails(queued(insertNumber, 1<<20)), fails(executed(insertNumber, 1<<20)), fails(queued(insertNumber, 1, 2)), canceled} {
		r.warm(note("warm"), queued(insertNumber, 1))
		r.must(r.process(note("a"), step, note("b")))
		r.wantNotes("a", "b")
	}
}

// The handler ignores each error, or takes it for a permanent one.
func TestARejectedWriteFailsTheRun(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	calls := laterCalls()
	calls["COMMIT"] = inTurn()
	calls["Skip"] = func(context.Context, pgx.Tx) error { return inbox.Skip("nothing else to do") }
	for name, call := range calls {
		for _, hides := range []func(error) error{func(error) error { return nil }, inbox.Permanent} {
			r.warm(note("warm"))
			err := r.process(note("a"), note("bad"), func(ctx context.Context, tx pgx.Tx) error {
				err := call(ctx, tx)
				if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.ConstraintName != "" {
					t.Errorf("%s has got the error as its own", name)
				}
				if name == "Skip" {
					return err
				}
				return hides(err)
			})
			if !sqlstate.Is(err, "23514") || inbox.IsPermanent(err) || errors.Is(err, inbox.ErrCommitUnknown) {
				t.Errorf("%s: %v", name, err)
			}
			if len(r.ended) != 1 || !sqlstate.Is(r.ended[0], "23514") {
				t.Errorf("%s: the hook has got %v", name, r.ended)
			}
			r.wantNothingCommitted()
		}
	}
}

func TestAFailedRunSendsNoQueuedWrite(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	r.proxy.Record()
	errNo := errors.New("no")
	if err := r.process(note("never sent"), func(context.Context, pgx.Tx) error { return errNo }); !errors.Is(err, errNo) {
		t.Error(err)
	}
	if strings.Contains(string(r.proxy.Recorded()), "never sent") {
		t.Error("the write was sent")
	}
	r.wantNothingCommitted()
}

func TestTheServerLimitsAWriteThatGoesWithCommit(t *testing.T) {
	t.Parallel()
	const sleep = "insert into notes (note) select 'slept' from %s($1::float8)"
	for name, function := range map[string]string{"plainly": "pg_sleep", "if it catches the timeout": "catching_sleep"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newQueueRig(t, inbox.Config{HandlerTimeout: 3 * time.Second})
			r.sql(`create function catching_sleep(seconds float8) returns int language plpgsql as
$$ begin perform pg_sleep(seconds); return 1; exception when query_canceled then return 0; end $$`)
			r.warm(queued(fmt.Sprintf(sleep, function), 0))
			if err := r.process(queued(fmt.Sprintf(sleep, function), 600)); !errors.Is(err, inbox.ErrHandlerTimeout) || errors.Is(err, inbox.ErrCommitUnknown) {
				t.Error(err)
			}
			r.wantNothingCommitted()
		})
	}
	t.Run("by the handler's own timeout", func(t *testing.T) {
		t.Parallel()
		r := newQueueRig(t, inbox.Config{})
		r.warm(queued(fmt.Sprintf(sleep, "pg_sleep"), 0))
		err := r.process(executed("set local statement_timeout = '1s'"), queued(fmt.Sprintf(sleep, "pg_sleep"), 600))
		if !sqlstate.Is(err, sqlstate.QueryCanceled) || errors.Is(err, inbox.ErrHandlerTimeout) {
			t.Error(err)
		}
	})
}

// Process claims the key again after a COMMIT without a response.
func TestAQueuedWriteSurvivesALostConnection(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	for reached, wantRuns := range map[bool]int{true: 1, false: 2} {
		r.warm(note("warm"))
		r.must(r.process(note("cut here"), func(context.Context, pgx.Tx) error {
			if len(r.ended) == 0 {
				r.proxy.CutOnRequest([]byte("cut here"), reached)
			}
			return nil
		}))
		if len(r.ended) != wantRuns {
			t.Errorf("reached the server: %v; %d runs, want %d", reached, len(r.ended), wantRuns)
		}
		r.wantNotes("cut here")
	}
}

func TestQueueRunsAtOnceInATransactionOfYourOwn(t *testing.T) {
	t.Parallel()
	r := newQueueRig(t, inbox.Config{})
	err := pgx.BeginFunc(t.Context(), r.pool, func(tx pgx.Tx) error {
		if err := note("bad")(t.Context(), tx); !sqlstate.Is(err, "23514") {
			t.Errorf("got %v", err)
		}
		return nil
	})
	if err == nil || inboxpgx.Queue(t.Context(), nil, insertNote, "a") == nil {
		t.Error("no error")
	}
}
