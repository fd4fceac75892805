package inboxpgx

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/pgsql"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// maxBegins limits how often one call begins its transaction.
const maxBegins = 8

// Begin implements [driver.Store].
func (s *Store) Begin(ctx context.Context, claims []driver.Claim, o driver.BeginOptions) (driver.Batch[pgx.Tx], error) {
	if err := sqlstore.CheckLockTimeout(o.LockTimeout); err != nil {
		return nil, fmt.Errorf("inboxpgx: begin: %w", err)
	}
	set, err := newClaimSet(claims)
	if err != nil {
		return nil, fmt.Errorf("inboxpgx: begin: %w", err)
	}
	b, err := s.begin(ctx, set, o)
	if err != nil {
		s.standby.Note(ctx, err)
		return nil, fmt.Errorf("inboxpgx: begin: %w", err)
	}
	return b, nil
}

func (s *Store) begin(ctx context.Context, set *claimSet, o driver.BeginOptions) (*batch, error) {
	conn, err := s.acquireForBatch(ctx)
	if err != nil {
		return nil, err
	}
	if err := s.registerPartitions(ctx, conn.raw(), set.claims, o); err != nil {
		releaseConn(ctx, conn)
		return nil, err
	}
	since := time.Now()
	deadline := since.Add(o.LockTimeout)
	if g := s.replayed(ctx, conn.raw(), set, o, deadline); g != nil {
		return newBatch(conn, g), nil
	}
	g, err := s.open(ctx, conn.raw(), set, o, deadline)
	if err != nil {
		releaseConn(ctx, conn)
		return nil, err
	}
	g.since = since
	s.replays.note(set.claims, g.rolledBack)
	return newBatch(conn, g), nil
}

// restart is a reason to roll back and begin again although no statement has failed.
type restart int

const (
	noRestart restart = iota
	// needsProbes: the database's default isolation level needs sqlClaimAndProbe.
	needsProbes
	// notAllDone: resolveDuplicates has ended the transaction, but a key is not done.
	notAllDone
	// rowsChanging: the rows of the keys changed in each of sqlstore.MaxRounds rounds.
	rowsChanging
)

// open begins a transaction and claims the keys, in up to maxBegins tries. After an error the caller
// must roll back.
func (s *Store) open(ctx context.Context, conn *pgx.Conn, set *claimSet, o driver.BeginOptions, deadline time.Time) (*begin, error) {
	keepOpen := false
	for try := 1; ; try++ {
		g := s.newBegin(conn, set, o, deadline)
		g.keepOpen = keepOpen
		reason, err := noRestart, g.claimAll(ctx)
		if err != nil {
			forgetPrepared(conn)
		} else if reason, err = g.resolveAll(ctx); err == nil && reason == noRestart {
			return g, nil
		}
		if try == maxBegins || !g.mayRestart(reason, err) {
			return nil, beginError(ctx, marked(conn, cmp.Or(err, sqlstore.ErrRowsChanging)))
		}
		keepOpen = keepOpen || reason == notAllDone
		undo(ctx, conn)
	}
}

// mayRestart reports whether another try can help. Contention is retried only until the deadline.
func (g *begin) mayRestart(reason restart, err error) bool {
	switch {
	case g.conn.IsClosed():
		return false
	case reason == rowsChanging, sqlstore.IsConflict(err):
		return time.Now().Before(g.deadline)
	}
	return reason != noRestart || sqlstore.IsTransient(err)
}

// beginError adds driver.ErrInFlight or driver.ErrNoSchema to an error of the claim.
func beginError(ctx context.Context, err error) error {
	if sqlstore.IsLockTimeout(err) && ctx.Err() == nil {
		return fmt.Errorf("%w: %w", driver.ErrInFlight, err)
	}
	return sqlstore.WrapNoSchema(err)
}

// transaction is the state that a begin builds and a batch continues with. Slices and maps are
// indexed like the claims.
type transaction struct {
	store   *Store
	conn    *pgx.Conn
	since   time.Time // when the connection left the pool
	set     *claimSet
	options driver.BeginOptions
	level   string // the isolation level that the server reports

	entries  []driver.Entry
	inserted []bool              // this transaction inserted the key's row
	locked   []bool              // it locked the parked row that the claim comes from; nil without such claims
	replaced map[int]replacedRow // the expired row that it deleted
	leases   int                 // the number of earlier leases of a claim that was taken over

	single     bool // it has one message, and no savepoint; see single.go
	guarded    bool // it has a guard row
	replicated bool // its COMMIT waits for a standby
	rolledBack bool // no transaction is open on the server
}

// begin is one try to open a transaction and claim the keys.
type begin struct {
	transaction

	deadline      time.Time
	timeouts      [2]pgtype.Int8 // the arguments of sqlLimitClaim
	timeoutArgs   [2]any         // point to them
	unread        int            // the number of sqlstore.Dialect.FirstStatements
	saved         bool           // the server has the result of pgsql.SaveSession
	keepOpen      bool           // do not use resolveDuplicates
	fixedSnapshot bool           // the claims expect REPEATABLE READ or SERIALIZABLE
	checked       *pgsql.Checked // if single

	parked map[int]parkedRow // by claim: parked rows whose duplicate is not counted yet
	lanes  map[laneKey]*laneState

	one struct { // saves allocations for one claim
		entries  [1]driver.Entry
		inserted [1]bool
	}
}

type parkedRow struct {
	id    int64
	state driver.ParkedState
}

func (s *Store) newBegin(conn *pgx.Conn, set *claimSet, o driver.BeginOptions, deadline time.Time) *begin {
	g := &begin{transaction: transaction{store: s, conn: conn, set: set, options: o}, deadline: deadline, fixedSnapshot: s.fixedSnapshot.Load()}
	n := len(set.claims)
	if g.entries, g.inserted = g.one.entries[:], g.one.inserted[:]; n != 1 {
		g.entries, g.inserted = make([]driver.Entry, n), make([]bool, n)
	}
	if len(set.fromParked) > 0 {
		g.locked = make([]bool, n)
	}
	g.guarded = n > 1 || set.resumed != nil
	// A parked message needs a savepoint, because its row must stay locked if the handler fails.
	g.single = n == 1 && !g.guarded && len(set.fromParked) == 0 && !g.fixedSnapshot
	return g
}

// queueTimeouts limits the wait for other transactions to the time that is left.
func (g *begin) queueTimeouts(q *roundTrip) {
	wait, idle := pgsql.Timeouts(time.Until(g.deadline), g.options.IdleTimeout)
	g.timeouts = [2]pgtype.Int8{{Int64: wait, Valid: true}, {Int64: idle, Valid: true}}
	sql := sqlSaveAndLimit
	if g.saved {
		sql = sqlLimitClaim
	}
	g.timeoutArgs = [2]any{&g.timeouts[0], &g.timeouts[1]}
	q.Queue(sql, g.timeoutArgs[:]...)
}

// queueStart queues what lies between BEGIN and the claims.
func (g *begin) queueStart(q *roundTrip) {
	g.queueTimeouts(q)
	first := g.store.sql.FirstStatements(g.guarded)
	q.queueTexts(first)
	g.unread = len(first)
}

func (g *begin) readStart(r *reader) {
	if g.saved {
		g.replicated = r.exec().RowsAffected() == 1
	} else {
		r.row(nil, &g.level, &g.replicated)
	}
	g.saved = true
	r.execs(g.unread)
}

// waitSetting formats a wait for lock_timeout or statement_timeout.
func waitSetting(d time.Duration) string {
	wait, _ := pgsql.Timeouts(d, 0)
	return strconv.FormatInt(wait, 10)
}

// claimAll is the first round trip. It begins the transaction and claims all keys. For Resume it
// locks the leased key instead.
func (g *begin) claimAll(ctx context.Context) error {
	q := &roundTrip{}
	q.Queue(g.store.sqlBegin)
	if g.single {
		g.queueSingle(q)
		r := q.send(ctx, g.conn)
		r.exec()
		g.readSingle(r)
		return r.close()
	}
	g.queueStart(q)
	var sent sentClaims
	if g.set.resumed != nil {
		g.store.queue(q, sqlstore.LockLease, g.set.resumed.Args()...)
	} else {
		sent = g.queueClaims(q, g.set.order, g.set.fromParked)
	}
	q.Queue(sqlEndClaim)
	q.Queue(sqlSavepoint)
	r := q.send(ctx, g.conn)
	defer r.skip()
	r.exec()
	g.readStart(r)
	if g.set.resumed != nil {
		r.rows(func() { g.entries[0].Outcome = driver.FirstAttempt }, nil)
	}
	g.readClaims(r, sent)
	r.execs(2)
	return r.close()
}

// sentClaims describes the results that queueClaims leaves to read.
type sentClaims struct {
	of         []int // the claims
	probes     int   // the number of statements that insert and delete probes after the claim
	fromParked []int // the claims whose parked rows are locked
	lanes      []laneKey
	horizons   bool
}

// queueClaims queues the claims of some keys and their checks. All stores lock keys before parked
// rows. The horizons must be read after the keys, see sqlstore's horizon.go.
func (g *begin) queueClaims(q *roundTrip, of, fromParked []int) sentClaims {
	sent := sentClaims{of: of, fromParked: fromParked}
	if len(of) == 0 {
		return sent
	}
	sent.probes = g.queueInsert(q, of)
	if len(fromParked) > 0 {
		ids, tokens := g.set.leases()
		g.store.queue(q, sqlLockParked, ids, tokens)
	}
	g.queueChecks(q, &sent)
	return sent
}

// queueInsert queues the insert of the keys, and returns sentClaims.probes.
func (g *begin) queueInsert(q *roundTrip, of []int) (probes int) {
	probed := g.fixedSnapshot && !g.options.IgnoreParked
	switch {
	case g.store.Sharded():
		var rows []any
		for _, i := range of {
			rows = append(rows, g.set.rowArgs(i)...)
		}
		sql, args := g.store.single.ClaimMany(rows)
		if q.Queue(sql, args...); probed {
			g.store.queue(q, sqlProbe, g.set.fingerprintArgs(of)...)
			probes++
		}
	case probed:
		g.store.queue(q, sqlClaimAndProbe, g.set.claimArgs(of)...)
	default:
		g.store.queue(q, sqlClaim, g.set.claimArgs(of)...)
	}
	if probed {
		g.store.queue(q, sqlUnprobe, g.set.keyArgs(of)...)
		probes++
	}
	return probes
}

// queueChecks queues the reads of parked rows, lanes and horizons.
func (g *begin) queueChecks(q *roundTrip, sent *sentClaims) {
	of := sent.of
	sent.lanes = g.lanesOf(of)
	one := len(of) == 1 && len(g.entries) == 1
	switch {
	case len(sent.lanes) > 0 && one:
		g.store.queue(q, sqlParkedAndLaneOne, append(g.set.oneArgs(0), g.oneLaneArgs(sent.lanes[0])...)...)
	case len(sent.lanes) > 0:
		g.store.queue(q, sqlParkedAndLanes, append(g.set.fingerprintArgs(of), g.laneArgs(sent.lanes)...)...)
	case g.options.IgnoreParked:
	case one:
		g.store.queue(q, sqlParkedOne, g.set.oneArgs(0)...)
	default:
		g.store.queue(q, sqlParked, g.set.fingerprintArgs(of)...)
	}
	sent.horizons = g.queueHorizons(q, of)
}

func (g *begin) readClaims(r *reader, sent sentClaims) {
	of := sent.of
	if len(of) == 0 {
		return
	}
	var k sqlstore.Key
	r.rows(func() {
		if i, ok := g.set.find(k); ok {
			g.entries[i], g.inserted[i] = driver.Entry{Outcome: driver.FirstAttempt}, true
		}
	}, &k.Tenant, &k.Consumer, &k.MessageKey)
	r.execs(sent.probes)
	g.readLocks(r, sent.fromParked)
	g.readChecks(r, sent)
}

func (g *begin) readChecks(r *reader, sent sentClaims) {
	of := sent.of
	var n int
	var p parkedRow
	found := func() {
		i := of[n-1]
		if !g.options.IgnoreParked && !g.entries[i].Gone && p.id != g.set.claims[i].Parked.ID {
			if g.parked == nil {
				g.parked = map[int]parkedRow{}
			}
			g.parked[i] = p
		}
	}
	switch {
	case len(sent.lanes) > 0:
		g.readLanes(r, sent.lanes, found, &n, &p)
	case !g.options.IgnoreParked:
		r.rows(found, &n, &p.id, &p.state)
	}
	g.readHorizons(r, sent)
}
