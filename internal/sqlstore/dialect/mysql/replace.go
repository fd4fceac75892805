package mysql

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/ackafter/ackafter/internal/sqlstore"
)

// In the SQL, @ precedes a table's name, and braces hold a macro; see internal/sqlstore/macros.md.

// replacements maps each statement of package sqlstore that MySQL cannot run as it is to a replacement. A replacement
// takes the same arguments and gives the same result as the original. "straight_join" and "force index" fix the order
// in which InnoDB reads, and so locks, the rows.
var replacements = map[sqlstore.Name]sqlstore.Replacement{
	// These take several statements.
	sqlstore.ChangeRows:            changeRows,
	sqlstore.InsertKey:             insertKey,
	sqlstore.LeaseParked:           leaseParked,
	sqlstore.WakeSuccessors:        wakeSuccessors,
	sqlstore.VisitScopes:           visitScopes,
	sqlstore.CountParkedDuplicates: countDuplicates,
	sqlstore.CreatePurgeRow:        createPurgeRow,
	sqlstore.SetTimer:              setTimer,
	sqlstore.CancelTimer:           cancelTimer,
	sqlstore.LockScheduled:         lockScheduled,

	// MySQL has no RETURNING.
	sqlstore.MarkStart:    returning(ownWrite, `from @inbox_starts as i where `+isMessage, onlyIfChanged),
	sqlstore.SavePause:    returning(ownWrite, `from @inbox_pauses where worker = $1 and consumer = $2 and destination = $3`, always),
	sqlstore.LeaseBuckets: returning(leaseBuckets, `from @inbox_outbox_leases where destination = $1 and token = $2 and bucket {in-ids $3}`, always),

	// These read PostgreSQL's settings or its catalog.
	sqlstore.ReadIdentity: sqlstore.Instead(``),
	sqlstore.EstimateKeys: sqlstore.Instead(``), // The estimate would only lead to a sample of the table, which MySQL cannot take.
	sqlstore.MeasureKeys:  sqlstore.Instead(measureKeys),

	// These need MySQL's form of a join in an UPDATE, of an upsert or of a lock.
	sqlstore.ReleaseParked:    sqlstore.Instead(releaseParked),
	sqlstore.EndCopies:        sqlstore.Instead(ofLeases + `set p.copied_at = {now}, p.copy_at = nullif(p.copy_at, t.token)`),
	sqlstore.PostponeCopies:   sqlstore.Instead(ofLeases + `set p.copy_at = {now} + $2 where p.copy_at = t.token`),
	sqlstore.RegisterConsumer: sqlstore.Instead(registerConsumer),
	sqlstore.SaveKeyReplays:   sqlstore.Instead(saveKeyReplays),
}

// ofLeases begins an UPDATE of the parked rows p that belong to the leases t in the list $1.
const ofLeases = `update {list $1 id bigint, token bigint} as t straight_join @inbox_parked as p force index (primary) on p.id = t.id `

const measureKeys = `select data_length + index_length from information_schema.tables
where table_schema = database() and table_name = 'inbox'`

// releaseParked ends the leases $1. It finds out in a derived table which of their rows are first in their lanes,
// because a subquery of an UPDATE cannot read the updated table.
var releaseParked = `update (select r.id, t.token, r.id = ` + firstInLane(`true`) + ` as is_first
  from {list $1 id bigint, token bigint} as t straight_join @inbox_parked as r on r.id = t.id order by r.id {materialize}) as l
straight_join @inbox_parked as p force index (primary) on p.id = l.id
set p.lease_until = null, p.updated_at = {now}, p.next_attempt_at = ` + sqlstore.DueIfFirst(`l.is_first`, `{now}`) + `
where p.token = l.token and p.lease_until is not null`

// leaseBuckets leases the outbox buckets $3 that are new or whose lease has ended. The second assignment sees the token
// that the first has set.
const leaseBuckets = `insert into @inbox_outbox_leases (destination, bucket, token, lease_until)
select $1, b.id, $2, {now} + $4 from {list $3 id integer} as b order by b.id
on duplicate key update token = if(lease_until <= {now}, $2, token), lease_until = if(token = $2, values(lease_until), lease_until)`

// registerConsumer stores the key definition $2 if the consumer is new or has the definition $4. The later assignments
// see the result of the first, and so change nothing if another definition is stored.
const registerConsumer = `insert into @inbox_consumers (consumer, key_definition, retention_us, first_seen_at, last_seen_at, is_new)
values ($1, $2, $3, {now}, {now}, true) on duplicate key update key_definition = if(key_definition = nullif($4, ''), $2, key_definition),
  retention_us = if(key_definition = $2, $3, retention_us), last_seen_at = if(key_definition = $2, {now}, last_seen_at)`

// lockScheduled locks the due rows among the scheduled messages $1, and skips those that are locked already. It locks
// each row through the index that CancelScheduled uses for that row. Locking the row before its index entry would
// deadlock with CancelScheduled.
func lockScheduled(ctx context.Context, run sqlstore.Runner, st sqlstore.Statement) error {
	through := func(index, columns, rows string) string {
		return `(select o.id from (select id, ` + columns + ` from @inbox_scheduled where id {in-ids $1} and ` + rows + ` {materialize}) as k
straight_join @inbox_scheduled as o force index (` + index + `) using (` + columns + `, id) where o.due_at <= {now} {try-lock})`
	}
	st.SQL = through("inbox_scheduled_message", "message_id, tenant", "timer_id is null") + ` union all ` +
		through("inbox_scheduled_timer", "tenant, destination, timer_id", "timer_id is not null")
	return run(ctx, st)
}

// saveKeyReplays adds to a key's count of duplicates, or restarts the count if the key has been handled anew.
const saveKeyReplays = `insert into @inbox_replays (tenant, consumer, message_key, handled_at, replays, last_at, source, position)
select i.tenant, i.consumer, i.message_key, i.processed_at, t.replays, {now} - t.ago, t.source, t.position
from {list $1 tenant text, message_key text, source text, position bigint, replays bigint, ago bigint} as t
straight_join @inbox as i force index (primary) on i.tenant = t.tenant and i.consumer = $2 and i.message_key = t.message_key
where i.processed_at <= {now} - t.ago {share} skip locked
on duplicate key update replays = values(replays) + if(handled_at = values(handled_at), @inbox_replays.replays, 0),
  handled_at = values(handled_at), last_at = values(last_at), source = values(source), position = values(position)`

// Arguments of returning.
const (
	ownWrite              = ``
	onlyIfChanged, always = true, false
)

// returning emulates RETURNING with a write followed by a query. rows holds the query's clauses from FROM on. If write
// is ownWrite, the original statement runs without its RETURNING clause. With ifChanged, the query runs only if the
// write has changed a row.
func returning(write, rows string, ifChanged bool) sqlstore.Replacement {
	return func(ctx context.Context, run sqlstore.Runner, st sqlstore.Statement) error {
		own, columns, _ := strings.Cut(st.SQL, "\nreturning ")
		var changed int
		err := run(ctx, statement(cmp.Or(write, own), st.Args...).Count(&changed))
		nothingToReturn := ifChanged && changed == 0
		if err != nil || nothingToReturn {
			return err
		}
		st.SQL = `select ` + columns + ` ` + rows
		return run(ctx, st)
	}
}

// createPurgeRow inserts the single row of inbox_purges if it is missing. It reads the table first, because an INSERT
// would wait for a purge that has locked the row.
func createPurgeRow(ctx context.Context, run sqlstore.Runner, st sqlstore.Statement) error {
	var rows int
	if err := run(ctx, statement(`select count(*) from @inbox_purges`).Scan(&rows)); err != nil || rows > 0 {
		return err
	}
	return run(ctx, st)
}

// keysPerStatement limits the number of parts in a UNION, because a long one is slow to parse.
const keysPerStatement = 250

// changeRows runs a sqlstore.Change in steps: it finds the rows, locks them, and changes them by their primary key. A
// write with a range condition would also lock the next row in the index, and wait if that is the uncommitted key of a
// running handler.
func changeRows(ctx context.Context, run sqlstore.Runner, st sqlstore.Statement) error {
	c := st.Change
	query := `select ` + c.Key() + ` ` + c.Rows()
	if skipsLocked(c) { // A join could begin with another table, and then sort and lock all rows.
		query = `select straight_join ` + c.Key() + ` ` + c.Rows() + ` {try-lock}`
	}
	keys, err := readKeys(ctx, run, c, statement(query, st.Args...))
	if err != nil {
		return err
	}
	if !c.InChunks {
		return changeKeys(ctx, run, st, keys)
	}
	for chunk := range slices.Chunk(keys, keysPerStatement) {
		if err := changeKeys(ctx, run, st, chunk); err != nil {
			return err
		}
	}
	return nil
}

// skipsLocked reports whether c skips the rows that other transactions have locked.
func skipsLocked(c *sqlstore.Change) bool { return strings.HasPrefix(c.Lock, "try-") }

// changeKeys applies st.Change to the rows with these primary keys. Unless the caller has already locked them with SKIP
// LOCKED, it first locks them and checks their condition again.
func changeKeys(ctx context.Context, run sqlstore.Runner, st sqlstore.Statement, keys [][]any) (err error) {
	c := st.Change
	// The function on, below, adds one more argument to those of st: the join that reads the rows with the given keys.
	// listed is its placeholder.
	listed := `$` + strconv.Itoa(len(st.Args)+1)
	write := `update ` + listed + ` set ` + c.Set
	if c.Set == "" {
		write = `delete ` + c.As + ` from ` + listed
	}
	on := func(template string, keys [][]any) sqlstore.Statement {
		return statement(template, append(slices.Clip(st.Args), byKeys(c, keys))...)
	}
	var writes []sqlstore.Statement
	var locked [][]any
	for chunk := range slices.Chunk(keys, keysPerStatement) {
		if !skipsLocked(c) {
			if chunk, err = readKeys(ctx, run, c, on(`select straight_join `+c.Key()+` from `+listed+` where `+c.Where+` {lock}`, chunk)); err != nil {
				return err
			}
		}
		writes = append(writes, on(write, chunk))
		locked = append(locked, chunk...)
	}
	if st.Affected != nil {
		*st.Affected = len(locked)
	}
	if st.Read == nil {
		return run(ctx, writes...)
	}
	// Emulate RETURNING with a query, which runs before a DELETE and after an UPDATE.
	read := on(`select `+c.Returning+` from `+listed+` {lock}`, locked)
	read.Read = st.Read
	if c.Set == "" {
		return run(ctx, slices.Insert(writes, 0, read)...)
	}
	return run(ctx, append(writes, read)...)
}

// readKeys runs a query that selects the columns of c.Key, and returns each row as a list of arguments.
func readKeys(ctx context.Context, run sqlstore.Runner, c *sqlstore.Change, query sqlstore.Statement) ([][]any, error) {
	return sqlstore.Query(ctx, run, query, func(key *[]any) []any {
		for name := range strings.SplitSeq(c.Key(), ", ") {
			if name == "id" {
				*key = append(*key, new(int64))
			} else {
				*key = append(*key, new(string))
			}
		}
		return *key
	})
}

// byKeys returns a join for a FROM clause, which reads exactly the rows of c's table with these keys, in their order. A
// condition with OR would not do, because the server may read and lock all rows of the keys' common tenant and
// consumer.
func byKeys(c *sqlstore.Change, keys [][]any) fragment {
	var values, equal []string
	for i, name := range strings.Split(c.Key(), ", ") {
		values = append(values, fmt.Sprintf("$%d as k%[1]d", i+1))
		equal = append(equal, fmt.Sprintf("%s.%s = k%d", c.As, name, i+1))
	}
	if len(keys) == 0 {
		keys = [][]any{make([]any, len(values))} // NULL matches no row.
	}
	return `(` + repeat(`select `+strings.Join(values, ", "), ` union all `, keys) +
		fragment(`) as k straight_join `+c.Table+` as `+c.As+` force index (primary) on `+strings.Join(equal, " and "))
}

// visitScopes replaces the recursive query of sqlstore.Visit, whose fields explain $1 to $10. That query looks for a
// message key in each scope, that is, in each pair of a tenant and a consumer. visitScopes lists the scopes, which the
// server does by skipping through the index, and then searches each.
func visitScopes(ctx context.Context, run sqlstore.Runner, st sqlstore.Statement) error {
	columns := `tenant, consumer`
	consumer := `consumer`
	if st.Visit.OneConsumer {
		columns = `tenant`
		consumer = `$2`
	}
	index := `primary`
	if st.Visit.Table == "inbox_parked" {
		index = `inbox_parked_message`
	}
	from := ` from @` + st.Visit.Table + ` force index (` + index + `)`
	listScopes := statement(`select tenant, `+consumer+from+`
where tenant >= $1 and ($3 = '' or tenant = $3) group by `+columns+` order by `+columns+` limit $5`, st.Args...)
	number := 0
	// The search of a scope gets the arguments of st, and then its tenant, consumer and number as $11 to $13.
	argsOfScopes, err := sqlstore.Query(ctx, run, listScopes, func(args *[]any) []any {
		number++
		scope := []any{new(string), new(string)}
		*args = slices.Concat(st.Args, scope, []any{number})
		return scope
	})
	if err != nil {
		return err
	}
	keys := from + ` where tenant = $11 and consumer = $12 and message_key `
	st.SQL = `select $11, $12, $13, (select min(message_key)` + keys + `>= $6 and ` + st.Visit.BeforeTo("message_key") + `),
  exists (select 1` + keys + `>= $8 and message_key < $9) from dual where $11 > $1 or $12 >= $2`
	return queryEach(ctx, run, st, argsOfScopes)
}
