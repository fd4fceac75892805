package outbox_test

import (
	"context"
	"database/sql"
	"net"
	"net/url"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/testutil/cutproxy"
	"github.com/ackafter/ackafter/internal/testutil/pgtest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/outbox"
)

// A relay that continues after the last id would lose the first message.
func TestARowThatCommitsLateIsPublished(t *testing.T) {
	t.Parallel()
	onPostgres(t, func(t *testing.T, r *rig) {
		b, p := r.newBox(nil), &topic{}
		b.start(p)
		slow := b.begin()
		noError(t, slow.add(t.Context(), order("A", "lower id")))
		b.add(order("A", "higher id"))
		p.want(t, "higher id")
		noError(t, slow.commit())
		b.add(order("A", "after both"))
		p.want(t, "higher id", "lower id", "after both")
	})
}

// B begins first and has the lower transaction id, but adds its message after A has committed.
func TestOrderFollowsAddAndNotBegin(t *testing.T) {
	t.Parallel()
	onPostgres(t, func(t *testing.T, r *rig) {
		b, p := r.newBox(nil), &topic{}
		second := b.begin()
		noError(t, second.add(t.Context(), outbox.Message{Destination: "other"}))
		b.add(order("K", "A"))
		noError(t, second.add(t.Context(), order("K", "B")))
		noError(t, second.commit())
		b.start(p)
		p.want(t, "A", "B")
	})
}

// A restore gives all rows one new transaction id, and may store them in another order.
func TestDumpAndRestore(t *testing.T) {
	t.Parallel()
	dump, psql, server := testenv.Program(t, "pg_dump"), testenv.Program(t, "psql"), pgtest.URL(t, pgtest.Postgres)
	source, target := pgtest.Database(t, server, server), pgtest.EmptyDatabase(t, server)
	r, messages, p := pgxRig(t, source, nil), numbered(30, 3), &topic{}
	b := r.newBox(nil)
	b.add(messages[:10]...)
	stop := b.start(p)
	r.awaitRows(0)
	stop()
	b.add(messages[10:20]...)
	r.exec(`update inbox_outbox set error = '' where id % 2 = 1`)

	script, err := exec.CommandContext(t.Context(), dump, "--dbname", source.URL).Output()
	noError(t, err)
	restore := exec.CommandContext(t.Context(), psql, "-q", "-v", "ON_ERROR_STOP=1", "--dbname", target.URL)
	restore.Stdin, restore.Stderr = strings.NewReader(string(script)), os.Stderr
	noError(t, restore.Run())

	r = pgxRig(t, target, nil)
	b = r.newBox(nil)
	b.add(messages[20:]...)
	b.start(p)
	r.awaitRows(0)
	checkFirstInOrder(t, p.all(), 30)
}

// statementLog records the statements of a pool.
type statementLog struct {
	mu    sync.Mutex
	texts []string
}

func (l *statementLog) add(text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.texts = append(l.texts, strings.ToLower(text))
}

func (l *statementLog) count(part string) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, text := range l.texts {
		if strings.Contains(text, part) {
			n++
		}
	}
	return n
}

func (l *statementLog) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	l.add(q.SQL)
	return ctx
}

func (l *statementLog) TraceBatchQuery(_ context.Context, _ *pgx.Conn, q pgx.TraceBatchQueryData) {
	l.add(q.SQL)
}

func (*statementLog) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}
func (*statementLog) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
func (*statementLog) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}

func loggedRig(t *testing.T) (*rig, *statementLog) {
	log := &statementLog{}
	return pgxRig(t, postgres(t), func(c *pgxpool.Config) { c.ConnConfig.Tracer = log }), log
}

// NOTIFY holds one lock for the whole server during a commit. So Add is one INSERT, and the relay still
// finds the message without waiting for its next regular poll.
func TestAddWakesTheRelayWithoutNotify(t *testing.T) {
	t.Parallel()
	r, log := loggedRig(t)
	b, p := r.newBox(&outbox.Config{PollInterval: time.Hour}), &topic{}
	b.start(p)
	const poll = "order by o.retry_at limit 1) is not null"
	eventually(t, "the first poll", func() bool { return log.count(poll) == 1 })
	tx := b.begin()
	noError(t, tx.add(t.Context(), order("A", "1")))
	eventually(t, "a poll before the commit", func() bool { return log.count(poll) > 1 })
	noError(t, tx.commit())
	p.want(t, "1")

	var triggers int
	noError(t, r.db.QueryRowContext(t.Context(), `select count(*) from pg_trigger where tgrelid = 'inbox_outbox'::regclass`).Scan(&triggers))
	if n := triggers + log.count("notify") + log.count("listen") + log.count("advisory"); n > 0 || log.count(`inbox_outbox (tenant`) != 1 {
		t.Errorf("%d triggers, notifications or advisory locks; %d inserts", n, log.count(`inbox_outbox (tenant`))
	}
}

// While a transaction holds a snapshot, deleted rows stay in the index and every scan passes them. So the
// relay must scan much less often than it sends a batch. It must also not wait for that transaction.
func TestALongTransactionElsewhere(t *testing.T) {
	t.Parallel()
	r, log := loggedRig(t)
	long, err := r.db.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
	noError(t, err)
	defer func() { _ = long.Rollback() }()
	_, err = long.ExecContext(t.Context(), `select txid_current()`)
	noError(t, err)

	b, p := r.newBox(&outbox.Config{BatchSize: 10}), &topic{}
	b.add(numbered(1000, 1000)...)
	b.start(p)
	r.awaitRows(0)
	checkFirstInOrder(t, p.all(), 1000)
	if scans, batches := log.count("select o.id, o.lane, coalesce"), log.count("delete from"); scans == 0 || scans > batches/2 {
		t.Errorf("%d scans for %d batches", scans, batches)
	}
}

// The relay plans its statements while the table is empty, and a backlog builds up before the next ANALYZE.
func TestStaleStatistics(t *testing.T) {
	t.Parallel()
	for name, analyzed := range map[string]int{"empty": 0, "a few rows": 20} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := postgres(t)
			pool := db.Pool(t, func(c *pgxpool.Config) {
				c.MaxConns, c.ConnConfig.RuntimeParams["plan_cache_mode"] = 1, "force_generic_plan"
			})
			store, err := inboxpgx.New(pool)
			noError(t, err)
			exec := func(sql string, args ...any) {
				_, err := pool.Exec(t.Context(), sql, args...)
				noError(t, err)
			}
			fill := func(destination string, n, attempts int) {
				exec(`insert into inbox_outbox (destination, lane, message_id, created_at, attempts, retry_at)
select $1, $3::bigint * 1000000 + i, '', now(), $3, now() + nullif($3, 0) * interval '1 hour' from generate_series(1, $2) as i`, destination, n, attempts)
			}
			sendBatch := func() (rowsRead int) {
				entries, err := store.ScanOutbox(t.Context(), "orders", 100, nil)
				noError(t, err)
				lease, result := driver.OutboxLease{Destination: "orders", Token: 1, For: time.Hour}, driver.OutboxResult{}
				batch, err := store.LeaseOutbox(t.Context(), lease, entries)
				noError(t, err)
				result.Refused = batch.Rows[0].ID
				for _, row := range batch.Rows[1:] {
					result.Published = append(result.Published, row.ID)
				}
				noError(t, store.SettleOutbox(t.Context(), lease, result))
				exec(`select pg_stat_force_next_flush()`)
				noError(t, pool.QueryRow(t.Context(), `select (seq_tup_read + (select sum(idx_tup_read) from pg_stat_all_indexes i where i.relid = t.relid))::bigint
from pg_stat_all_tables t where relid = 'inbox_outbox'::regclass`).Scan(&rowsRead))
				return rowsRead
			}
			exec(`alter table inbox_outbox set (autovacuum_enabled = off)`)
			fill("orders", analyzed, 0)
			exec(`vacuum analyze inbox_outbox`)
			fill("orders", 2, 0)
			before := sendBatch()
			fill("orders", 1000, 1)
			fill("orders", 10_000, 0)
			// A plan may read the refused rows to find the due ones. It must not read them for each row, or read the queue.
			if read := sendBatch() - before; read > 5000 {
				t.Errorf("a batch of 100 read %d rows", read)
			}
		})
	}
}

// A relay that waited for its broker in a transaction would itself keep VACUUM from removing rows.
func TestTheRelayHoldsNoConnectionWhileItPublishes(t *testing.T) {
	t.Parallel()
	r := pgxRig(t, postgres(t), func(c *pgxpool.Config) { c.MaxConns = 1 })
	b, p := r.newBox(&outbox.Config{PublishTimeout: patience}), &topic{before: func(ctx context.Context, _ []*broker.Message) error {
		_, err := r.store.CountOutbox(ctx)
		return err
	}}
	b.add(order("A", "1"))
	b.start(p)
	p.want(t, "1")
}

// Consecutive transactions get different server sessions, so a session lock would protect nothing.
func TestTransactionPooler(t *testing.T) {
	t.Parallel()
	db := pgtest.Database(t, pgtest.URL(t, pgtest.Postgres), pgtest.URL(t, pgtest.PgBouncer))
	p, messages := &topic{}, numbered(900, 100)
	var r *rig
	for i, mode := range []pgx.QueryExecMode{pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol, pgx.QueryExecModeCacheDescribe} {
		r = pgxRig(t, db, func(c *pgxpool.Config) { c.ConnConfig.DefaultQueryExecMode = mode })
		b := r.newBox(&outbox.Config{BatchSize: 10, PollInterval: 10 * time.Millisecond, PublishTimeout: patience})
		b.start(p)
		b.add(messages[300*i : 300*(i+1)]...)
		defer func() {
			if h := b.Health(); h.Paused {
				t.Errorf("%v: %v", mode, h.PauseErr)
			}
		}()
	}
	eventually(t, "an empty table", func() bool { return len(r.rows()) == 0 })
	if duplicates := checkFirstInOrder(t, p.all(), len(messages)); duplicates > 0 {
		t.Errorf("%d duplicates", duplicates)
	}
}

func TestDatabaseOutage(t *testing.T) {
	t.Parallel()
	db := postgres(t)
	direct := pgxRig(t, db, nil)
	u, err := url.Parse(db.URL)
	noError(t, err)
	proxy := cutproxy.New(t, u.Host)
	host, port, err := net.SplitHostPort(proxy.Addr())
	noError(t, err)
	number, err := strconv.ParseUint(port, 10, 16)
	noError(t, err)
	b := pgxRig(t, db, func(c *pgxpool.Config) { c.ConnConfig.Host, c.ConnConfig.Port = host, uint16(number) }).
		newBox(&outbox.Config{PublishTimeout: patience})
	recoverOnceNoticed := func() {
		eventually(t, "the outage in Health", func() bool { return b.Health().Paused })
		if h := b.Health(); h.Ready() || !h.Live() {
			t.Errorf("health %+v", h)
		}
		proxy.Refuse(false)
	}

	// The database is down at the start, and again between the broker's confirmation and the delete.
	var cut atomic.Bool
	p := &topic{before: func(context.Context, []*broker.Message) error {
		if !cut.Swap(true) {
			proxy.Refuse(true)
			proxy.CutAll()
		}
		return nil
	}}
	direct.newBox(nil).add(order("A", "1"))
	proxy.Refuse(true)
	b.start(p)
	recoverOnceNoticed()
	p.await(t, 1)
	recoverOnceNoticed()
	direct.awaitRows(0)
	p.want(t, "1")
	eventually(t, "readiness", func() bool { return b.Health().Ready() })
}

func TestCitus(t *testing.T) {
	t.Parallel()
	pgtest.RunOnCitus(t, TestHandlers, TestMessageArrivesUnchanged, TestARowThatCommitsLateIsPublished, TestOrderSurvivesFaults,
		TestRelaysShareTheWorkWithoutDuplicates, TestAnExpiredLeaseIsTakenOver, TestALostLeaseDeletesNothing,
		TestARefusedMessageHoldsOnlyItsKey, TestARefusedMessageIsSentWhenTheCauseIsGone, TestAScheduledMessageWaitsAndHoldsNothing,
		TestAMessageIsEitherCancelledOrSent, TestADueMessageOvertakesABacklog, TestScheduledMessagesAreOverdueOnlyWhenDue, TestAPausedDestinationWaits,
		TestALongLaneDelaysNoOtherLane)
}
