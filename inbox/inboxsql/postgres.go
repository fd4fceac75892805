package inboxsql

import (
	"context"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/internal/column"
	"github.com/ackafter/ackafter/inbox/internal/pgsql"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstate"
)

// postgres is the dialect of PostgreSQL. A statement gets its claims as one JSON text. So its text is
// the same for every batch size, and it needs no array types, which only some drivers support.
type postgres struct {
	*sqlstore.Dialect
	schema string // Config.Schema
	level  string // of isolation; empty for the database's default
	single *pgsql.Single
}

var postgresLevels = map[sql.IsolationLevel]string{
	sql.LevelDefault:        "",
	sql.LevelReadCommitted:  "read committed",
	sql.LevelRepeatableRead: "repeatable read",
	sql.LevelSnapshot:       "repeatable read",
	sql.LevelSerializable:   "serializable",
}

// postgresRows is the table c of the claimRows in $1. Column i is a claim's index.
//
// The LIMIT has no effect, but the planner then expects 10 rows instead of 100. For 100 it would read
// all of a table with tens of thousands of rows, rather than use its index.
const postgresRows = `(select * from json_to_recordset($1::text::json) as c(i int, t text, c text, k text, f text, m text, s text,
	p bigint, e bigint, w text, r text, a int, x bigint, v text, l text, q bigint, o bigint) limit (select null::bigint)) as c`

// sameKey and sameParked join those rows with inbox as i and with inbox_parked as p. sameKey takes
// the result of tenants as $2.
const (
	sameKey    = `i.tenant = c.t and i.consumer = c.c and i.message_key = c.k {route i.tenant = any($2::text[])}`
	sameParked = `p.tenant = c.t and p.consumer = c.c and p.message_key = c.k and p.fingerprint = coalesce(decode(c.f, 'hex'), '')`
)

func newPostgres(schema, level string) postgres {
	d := sqlstore.Postgres(schema)
	return postgres{Dialect: d, schema: schema, level: level, single: new(pgsql.NewSingle(d.Prefix()))}
}

func (postgres) check(context.Context, querier) error { return nil }

func (postgres) explain(_ context.Context, _ querier, err error) error {
	return sqlstore.WrapNoSchema(err)
}

// open takes one round trip.
func (d postgres) open(ctx context.Context, s *session, o driver.BeginOptions) error {
	text := "begin"
	if d.level != "" {
		text += " isolation level " + d.level
	}
	text += ";" + pgsql.Evaluate(pgsql.SaveSession) + ";" + d.limitClaim(o) + script(d.FirstStatements(!s.unguarded))
	if s.pgdriver {
		text += checkClientConnection
	}
	s.open = true // It may fail half-way.
	return d.explain(ctx, nil, s.exec(ctx, text))
}

func (d postgres) limitClaim(o driver.BeginOptions) string {
	return pgsql.LimitClaimText(o.LockTimeout, o.IdleTimeout, d.HasCitus())
}

// script ends each statement with a semicolon.
func script(statements []string) string { return strings.Join(append(statements, ""), ";") }

func (postgres) endClaim(ctx context.Context, q querier) error {
	_, err := q.ExecContext(ctx, "select "+pgsql.EndClaim)
	return err
}

func (d postgres) limitWaits(ctx context.Context, s *session, o driver.BeginOptions) error {
	return s.exec(ctx, d.limitClaim(o))
}

// commit takes one round trip.
func (d postgres) commit(ctx context.Context, s *session) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("%w: %w", driver.ErrNotCommitted, err)
	}
	if err := s.exec(ctx, d.beforeCommit(s, "")+"commit"); err != nil {
		return d.commitError(s, err)
	}
	s.open = false
	return nil
}

// beforeCommit returns the statements that precede COMMIT. more continues the list pgsql.BeforeCommit.
func (d postgres) beforeCommit(s *session, more string) string {
	text := script(d.LastStatements(sqlstore.Ending{Guarded: !s.unguarded, OnlyRead: s.settings == untouched, Replicated: true}))
	if text != "" || s.sealed {
		text = s.settings.useSession() + text
	}
	text += s.settings.useHandler() + pgsql.Evaluate(pgsql.BeforeCommit+more) + ";"
	if s.limited {
		text += script(d.CheckDeferred())
	}
	return text
}

// commitError turns an error of COMMIT or beforeCommit into that of driver.Batch.Commit.
func (d postgres) commitError(s *session, err error) error {
	verified := !s.unguarded || s.sealed || d.IsCitus() // A statement has checked that the transaction is still the claim's.
	switch state := sqlstate.Of(err); {
	case verified && (state == pgsql.StateReplaced || state == sqlstore.UndefinedCursor):
		return fmt.Errorf("%w: %w: %w", driver.ErrNotCommitted, driver.ErrTxEnded, err)
	case state == "" || leavesUnknown(state) || d.WorkerMayHaveCommitted(err):
		return fmt.Errorf("%w: %w", driver.ErrCommitUnknown, err)
	}
	return fmt.Errorf("%w: %w", driver.ErrNotCommitted, err)
}

// leavesUnknown reports whether COMMIT may have succeeded despite this SQLSTATE. For example, a backend
// that is terminated while it waits for a standby has already committed.
func leavesUnknown(state string) bool {
	return state == sqlstore.CompletionUnknown || strings.HasPrefix(state, "08") || strings.HasPrefix(state, "57")
}

// claimRow is a claim as a row of postgresRows.
type claimRow struct {
	I int     `json:"i"`
	T string  `json:"t"`
	C string  `json:"c"`
	K string  `json:"k"`
	F *string `json:"f"`
	M string  `json:"m"`
	S string  `json:"s"`
	P *int64  `json:"p"`
	E *int64  `json:"e"`
	W string  `json:"w"`
	R string  `json:"r"`
	A int     `json:"a"`
	X *int64  `json:"x"`
	V *string `json:"v"`
	L string  `json:"l,omitempty"`
	Q int64   `json:"q,omitempty"`
	O int64   `json:"o,omitempty"`
}

// document encodes claims, and their results if any, as the argument of postgresRows.
func document(cs []claim, results [][]byte) (string, error) {
	rows := make([]claimRow, len(cs))
	for i := range cs {
		c := &cs[i]
		rows[i] = claimRow{
			I: i, T: c.Tenant, C: c.Consumer, K: c.key.MessageKey, F: hexOrNull(c.Fingerprint), M: c.MessageID, S: c.Source,
			P: sqlstore.Position(c.Position), E: sqlstore.Micros(sqlstore.PortableTime(c.EventTime)), W: c.Worker, R: c.TraceID, A: c.Attempt,
			X: sqlstore.Retention(c.Retention), L: hex.EncodeToString(column.Lane(c.Lane)), Q: c.Parked.ID, O: c.Parked.Token,
		}
		if results != nil {
			rows[i].V = hexOrNull(results[i])
		}
	}
	b, err := json.Marshal(rows)
	return string(b), err
}

func hexOrNull(b []byte) *string {
	if b == nil {
		return nil
	}
	s := hex.EncodeToString(b)
	return &s
}

// tenants returns the arguments that sameKey needs.
func (d postgres) tenants(cs []claim) []any {
	return sqlstore.RouteArgs(d.Dialect, cs, func(c claim) string { return c.Tenant })
}

// run executes a statement on claims. more are arguments from $2 on.
func (d postgres) run(ctx context.Context, q querier, query string, cs []claim, results [][]byte, more ...any) error {
	if len(cs) == 0 {
		return nil
	}
	doc, err := document(cs, results)
	if err != nil {
		return err
	}
	_, err = q.ExecContext(ctx, d.Expand(query), append([]any{doc}, more...)...)
	return err
}

// query runs a query on claims; scan is called for each row. more are arguments
// from $2 on.
func (d postgres) query(ctx context.Context, q querier, query string, cs []claim, scan func(rows sqlstore.Rows) error, more ...any) (err error) {
	if len(cs) == 0 {
		return nil
	}
	doc, err := document(cs, nil)
	if err != nil {
		return err
	}
	return scanAll(ctx, q, d.Expand(query), scan, append([]any{doc}, more...)...)
}

// changedKeys returns a function that scans the keys that a statement returns, and where it notes their claims.
func changedKeys(cs []claim) (scan func(sqlstore.Rows) error, changed []bool) {
	changed = make([]bool, len(cs))
	index := make(map[sqlstore.Key]int, len(cs))
	for i := range cs {
		index[cs[i].key] = i
	}
	return func(rows sqlstore.Rows) error {
		var k sqlstore.Key
		if err := rows.Scan(&k.Tenant, &k.Consumer, &k.MessageKey); err != nil {
			return err
		}
		i, ok := index[k]
		if !ok {
			return errors.New("the database changed the text of a key")
		}
		changed[i] = true
		return nil
	}, changed
}

func (d postgres) take(ctx context.Context, q querier, cs []claim) ([]bool, error) {
	if len(cs) == 1 {
		return d.takeSingle(ctx, q, &cs[0])
	}
	scan, taken := changedKeys(cs)
	if d.IsCitus() {
		var args []any
		for i := range cs {
			args = append(args, cs[i].rowArgs()...)
		}
		query, args := d.single.ClaimMany(args)
		return taken, scanAll(ctx, q, query, scan, args...)
	}
	return taken, d.query(ctx, q, `
		insert into @inbox (tenant, consumer, message_key, fingerprint, message_id, source, position,
			event_time, worker, trace_id, attempts, expires_at)
		select c.t, c.c, c.k, decode(c.f, 'hex'), c.m, c.s, c.p, {time c.e}, c.w, c.r, c.a,
			{now} + {interval c.x}
		from `+postgresRows+`
		order by c.i
		on conflict (tenant, consumer, message_key) do nothing
		returning tenant, consumer, message_key`, cs, scan)
}

func (d postgres) read(ctx context.Context, q querier, cs []claim) ([]*sqlstore.Row, error) {
	all := make([]*sqlstore.Row, len(cs))
	err := d.query(ctx, q, `select `+sqlstore.RowColumns+`, c.i from `+postgresRows+` join @inbox as i on `+sameKey, cs, func(rows sqlstore.Rows) error {
		var i int
		row := new(sqlstore.Row)
		if err := rows.Scan(row.Dest(&i)...); err != nil {
			return err
		}
		row.MessageKey, all[i] = cs[i].MessageKey, row
		return nil
	}, d.tenants(cs)...)
	return all, err
}

func (d postgres) drop(ctx context.Context, q querier, cs []claim) error {
	return d.run(ctx, q, `delete from @inbox as i using `+postgresRows+` where `+sameKey, cs, nil, d.tenants(cs)...)
}

func (d postgres) save(ctx context.Context, q querier, cs []claim, results [][]byte) error {
	return d.run(ctx, q, `update @inbox as i set result = decode(c.v, 'hex') from `+postgresRows+` where `+sameKey, cs, results, d.tenants(cs)...)
}

func (postgres) lockTimedOut(err error) bool { return sqlstore.IsLockTimeout(err) }

func (postgres) classify(err error) driver.Class {
	// database/sql returns the errors of a new connection like those of a statement.
	const invalidAuthorization, noDatabase = "28", "3D000"
	state := sqlstate.Of(err)
	if strings.HasPrefix(state, invalidAuthorization) || state == noDatabase {
		return driver.ClassUnavailable
	}
	return sqlstore.Classify(state)
}
