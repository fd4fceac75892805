package sqlstore

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/partitions"
	"github.com/ackafter/ackafter/internal/text/display"
)

// This file stores checkpoints and the reports of lost commits. A checkpoint is a row that says how far a Kafka
// partition or a process had got. If a stored checkpoint has gone back, as after a failover or a restore, the database
// has lost commits.
//
// In the SQL, @ precedes a table's name, and braces hold a macro; see macros.md. {server} is a text that identifies the
// running server, and changes after a restart or a failover.

const (
	// selectCheckpoints reads the checkpoints named in $1. Its left join makes it return the server's identity even if
	// there is no checkpoint.
	selectCheckpoints = `select {server}, coalesce(c.name, ''), coalesce(c.position, 0), c.saved_at
from (select 1 as n) as one left join @inbox_checkpoints as c on c.name {in-texts $1}`

	// upsertCheckpoints begins an upsert of the names and positions in the list $1. resetCheckpoints completes it so
	// that it overwrites the stored positions.
	upsertCheckpoints = `insert into @inbox_checkpoints as c (name, position, saved_at)
select t.k, t.v, {now} from {list $1 k text, v bigint} as t where true order by t.n
on conflict (name) do update set `
	resetCheckpoints = upsertCheckpoints + `saved_at = excluded.saved_at, position = excluded.position`
	// raiseCheckpoints never lowers a position, and changes saved_at only if the position rises. So while a consumer
	// reads records again after a rewind, saved_at still says since when commits are lost.
	raiseCheckpoints = upsertCheckpoints + `saved_at = case when excluded.position > c.position then excluded.saved_at else c.saved_at end,
  position = {greatest c.position, excluded.position}`
)

// checkpoints implements driver.Checkpoints.
type checkpoints struct{ store *Store }

func (c checkpoints) call(ctx context.Context, op string, fn func(ctx context.Context) error) error {
	return c.store.db.Call(ctx, op, fn)
}

// readCheckpoints returns the query that fills state with the named checkpoints and the server's identity.
func readCheckpoints(state *driver.CheckpointState, names ...string) Statement {
	stored := make([]string, len(names))
	fullNames := make(map[string]string, len(names))
	for i, name := range names {
		stored[i] = column.Key(name)
		fullNames[stored[i]] = name
	}
	st := statement(selectCheckpoints, TextList(stored))
	st.Read = func(rows Rows) error {
		state.Rows = map[string]driver.Checkpoint{}
		for rows.Next() {
			var name string
			var row driver.Checkpoint
			if err := rows.Scan(&state.Server, &name, &row.Position, (*column.Time)(&row.SavedAt)); err != nil {
				return err
			}
			if name != "" {
				state.Rows[fullNames[name]] = row
			}
		}
		return nil
	}
	return st
}

// Read implements driver.Checkpoints.
func (c checkpoints) Read(ctx context.Context, names []string) (driver.CheckpointState, error) {
	all, err := c.store.shared.checkpoints.Do(ctx, names, func(ctx context.Context, names [][]string) (state driver.CheckpointState, err error) {
		err = c.call(ctx, "read checkpoints", func(ctx context.Context) error {
			return Retry(ctx, func() error { return c.store.db.Read(ctx, readCheckpoints(&state, slices.Concat(names...)...)) })
		})
		return state, err
	})
	own := driver.CheckpointState{Server: all.Server, Rows: map[string]driver.Checkpoint{}}
	for _, name := range names {
		if row, found := all.Rows[name]; found {
			own.Rows[name] = row
		}
	}
	return own, err
}

// ReadPrimary implements driver.Checkpoints. It is like Read, but never reads from a standby.
func (c checkpoints) ReadPrimary(ctx context.Context, names []string) (state driver.CheckpointState, err error) {
	err = c.call(ctx, "read checkpoints", func(ctx context.Context) error {
		return c.readPrimary(ctx, readCheckpoints(&state, names...))
	})
	return state, err
}

// Newest implements driver.Checkpoints.
func (c checkpoints) Newest(ctx context.Context, prefix string) (row driver.Checkpoint, isFound bool, err error) {
	query := statement(`select position, saved_at from @inbox_checkpoints where {strpos name, $1} = 1 order by saved_at desc limit 1`, prefix).Each(func(rows Rows) error {
		isFound = true
		return rows.Scan(&row.Position, (*column.Time)(&row.SavedAt))
	})
	err = c.call(ctx, "read checkpoints", func(ctx context.Context) error {
		return Retry(ctx, func() error { return c.store.db.Read(ctx, query) })
	})
	return row, isFound, err
}

// readPrimary is a Runner that runs queries on the primary server. Its transaction begins with a write that changes no
// row, so a pooler sends the transaction to the primary, and a standby rejects it.
func (c checkpoints) readPrimary(ctx context.Context, queries ...Statement) error {
	if c.store.db.Dialect().Embedded {
		return c.store.db.Read(ctx, queries...)
	}
	writeNothing := statement(raiseCheckpoints, TextList(nil))
	return c.store.write(ctx, append([]Statement{writeNothing}, queries...)...)
}

// Save implements driver.Checkpoints. In one transaction, it reads the checkpoint with the given name, and applies
// changes if allow accepts that state. If allow returns false, Save returns nil.
func (c checkpoints) Save(ctx context.Context, name string, allow func(driver.CheckpointState) bool, changes []driver.CheckpointChange) error {
	save := func(ctx context.Context, run Runner) error {
		var state driver.CheckpointState
		if err := run(ctx, statement(`{end-if-idle}`), readCheckpoints(&state, name)); err != nil || !allow(state) {
			return err
		}
		return run(ctx, writeCheckpoints(changes)...)
	}
	return c.call(ctx, "save checkpoints", func(ctx context.Context) error {
		return c.store.transact(ctx, func(run Runner) error { return save(ctx, run) })
	})
}

// writeCheckpoints returns the statements that apply changes. The first one raises the checkpoints, and so locks all
// their rows in the order of their names. If some changes have Reset, a second statement sets those positions, which
// may lower them.
func writeCheckpoints(changes []driver.CheckpointChange) []Statement {
	columns := func(c driver.CheckpointChange) []any { return []any{column.Key(c.Name), c.Position} }
	changes = slices.SortedFunc(slices.Values(changes), func(a, b driver.CheckpointChange) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Position, b.Position))
	})
	// A name can appear twice, because two Runs of one process can both own a partition during a rebalance.
	changes = slices.CompactFunc(changes, func(a, b driver.CheckpointChange) bool { return a.Name == b.Name })
	writes := []Statement{statement(raiseCheckpoints, List(changes, columns))}
	if resets := slices.DeleteFunc(changes, func(c driver.CheckpointChange) bool { return !c.Reset }); len(resets) > 0 {
		writes = append(writes, statement(resetCheckpoints, List(resets, columns)))
	}
	return writes
}

// Sweep implements driver.Checkpoints. It deletes the old checkpoints of processes, and the old reports of lost
// commits.
func (c checkpoints) Sweep(ctx context.Context) error {
	return c.call(ctx, "delete old checkpoints", func(ctx context.Context) error {
		return c.store.write(ctx,
			statement(`delete from @inbox_checkpoints where name like '`+driver.ProcessPrefix+`%' and saved_at < {now} - {interval $1}`,
				driver.ProcessRetention.Microseconds()),
			statement(`delete from @inbox_losses where found_at < {now} - {interval $1}`, driver.LossRetention.Microseconds()))
	})
}

// Leases implements driver.Checkpoints. It returns the worker's unexpired leases of parked messages. A row without a
// token is only held (see holds.go), and does not count.
func (c checkpoints) Leases(ctx context.Context, consumer, worker string) ([]driver.Lease, error) {
	query := statement(`select p.id, p.token from @inbox_parked as p
where p.consumer = $1 and p.worker = $2 and `+IsPending+` and p.lease_until > {start} and p.token is not null`, consumer, Text(worker))
	return call(ctx, c.store, ofConsumer("read the leases", consumer), func(ctx context.Context) ([]driver.Lease, error) {
		return Query(ctx, c.store.db.Read, query, func(l *driver.Lease) []any { return []any{&l.ID, &l.Token} })
	})
}

// PassFence calls fence before a transaction begins on conn, so that the fence can reject a connection that leads to an
// unexpected server, as after a failover. fence may be nil. run must send its queries on conn. It is used to read the
// server's identity, which happens once for a new connection. If the fence asks for it, that read runs in a transaction
// on PostgreSQL, because only then is a pooler sure to send it to the server that takes writes.
func PassFence[Conn any](ctx context.Context, s *Store, fence driver.Fence, conn *Conn, run Runner) error {
	if fence == nil {
		return nil
	}
	return fence(s.servers.Value(conn), func(inTransaction bool) (server string, err error) {
		query := statement(`select {server}`).Scan(&server)
		if !inTransaction || !s.db.Dialect().isPostgres() {
			err = run(ctx, query)
			return server, err
		}
		if err = run(ctx, statement(`begin`), query, statement(`commit`)); err != nil {
			_ = run(ctx, statement(`rollback`)) // If this fails too, the connection is broken.
		}
		return server, err
	})
}

// storedLoss is a driver.Loss as JSON, in the column inbox_losses.report.
type storedLoss struct {
	Worker   string          `json:"worker"`
	From     time.Time       `json:"from,omitzero"`
	To       time.Time       `json:"to"`
	Sources  []string        `json:"sources"`
	Rewound  bool            `json:"rewound,omitempty"`
	Checks   []string        `json:"checks,omitempty"`
	Unread   []storedRecords `json:"unread,omitempty"`
	Commands []string        `json:"commands,omitempty"`
	// Consumer is the consumer's name as it appears in Commands. Renaming a consumer changes only the column
	// inbox_losses.consumer, and not this field.
	Consumer string `json:"consumer"`
}

// storedRecords is driver.LostRecords in a storedLoss.
type storedRecords struct {
	Source     string `json:"source"`
	Checkpoint string `json:"checkpoint"`
	From       int64  `json:"from"`
	To         int64  `json:"to"`
}

// commandsFor returns the commands with the consumer's current name.
func (l *storedLoss) commandsFor(consumer string) (all []string) {
	flag := func(name string) string { return " --consumer " + display.ShellQuote(name) + " " }
	for _, command := range l.Commands {
		all = append(all, strings.Replace(command, flag(l.Consumer), flag(consumer), 1))
	}
	return all
}

const insertLoss = `insert into @inbox_losses as l (id, consumer, found_at, report) values ($1, $2, {now} - {interval $3}, $4)
on conflict (id) do `

// SaveLoss implements driver.Checkpoints. It replaces a stored report with the same id only if l has Checks, which tell
// an operator what to verify.
func (c checkpoints) SaveLoss(ctx context.Context, l *driver.Loss) error {
	report := storedLoss{
		Worker: l.Worker, From: l.From.UTC(), To: l.To.UTC(), Sources: l.Sources, Rewound: l.Rewound, Checks: l.Checks,
		Commands: l.Commands, Consumer: l.Consumer,
	}
	for _, records := range l.Unread {
		report.Unread = append(report.Unread, storedRecords(records))
	}
	insert := insertLoss + `nothing`
	if len(l.Checks) > 0 {
		insert = insertLoss + `update set report = excluded.report`
	}
	return c.call(ctx, "save a report of lost commits", func(ctx context.Context) error {
		return c.store.write(ctx, statement(insert, l.ID, l.Consumer, time.Since(l.Found).Microseconds(), jsonText(report)))
	})
}

// Losses implements driver.Checkpoints.
func (c checkpoints) Losses(ctx context.Context, consumer string) ([]driver.Loss, error) {
	rows, err := c.store.shared.losses.Do(ctx, consumer, func(ctx context.Context, consumers []string) ([]lossRow, error) {
		if len(consumers) > 1 { // Reports are rare, so read them all.
			return c.readLosses(ctx, c.store.db.Read, "")
		}
		return c.readLosses(ctx, c.store.db.Read, consumers[0])
	})
	if err != nil {
		return nil, err
	}
	return c.decodeLosses(ctx, c.store.db.Read, slices.DeleteFunc(slices.Clone(rows), func(r lossRow) bool { return consumer != "" && r.consumer != consumer }))
}

// PrimaryLosses implements driver.Checkpoints. It is like Losses, but never reads from a standby.
func (c checkpoints) PrimaryLosses(ctx context.Context, consumer string) ([]driver.Loss, error) {
	rows, err := c.readLosses(ctx, c.readPrimary, consumer)
	if err != nil {
		return nil, err
	}
	return c.decodeLosses(ctx, c.readPrimary, rows)
}

// lossRow is a row of inbox_losses.
type lossRow struct {
	id, consumer, report string
	found                time.Time
}

// readLosses reads the unexpired reports of a consumer, or of all consumers if the name is empty, oldest first.
func (c checkpoints) readLosses(ctx context.Context, run Runner, consumer string) ([]lossRow, error) {
	query := statement(`select id, consumer, report, found_at from @inbox_losses
where ($1 = '' or consumer = $1) and found_at >= {now} - {interval $2} order by found_at, id`, consumer, driver.LossRetention.Microseconds())
	return call(ctx, c.store, "read the reports of lost commits", func(ctx context.Context) ([]lossRow, error) {
		return Query(ctx, run, query, func(r *lossRow) []any { return []any{&r.id, &r.consumer, &r.report, (*column.Time)(&r.found)} })
	})
}

// decodeLosses returns the reports in rows, without the records that have been read again.
func (c checkpoints) decodeLosses(ctx context.Context, run Runner, rows []lossRow) ([]driver.Loss, error) {
	var all []driver.Loss
	for _, r := range rows {
		var report storedLoss
		if err := json.Unmarshal([]byte(r.report), &report); err != nil {
			return nil, fmt.Errorf("decode the report of lost commits %q: %w", r.id, err)
		}
		loss := driver.Loss{
			ID: r.id, Consumer: r.consumer, Worker: report.Worker, Found: r.found, From: report.From, To: report.To,
			Sources: report.Sources, Rewound: report.Rewound, Checks: report.Checks, Commands: report.commandsFor(r.consumer),
		}
		for _, records := range report.Unread {
			loss.Unread = append(loss.Unread, driver.LostRecords(records))
		}
		all = append(all, loss)
	}
	if err := c.dropRead(ctx, run, all); err != nil {
		return nil, err
	}
	return all, nil
}

// dropRead removes from each report's Unread the ranges that the consumer has read again, as their checkpoints show.
func (c checkpoints) dropRead(ctx context.Context, run Runner, reports []driver.Loss) error {
	var names []string
	for _, l := range reports {
		for _, records := range l.Unread {
			names = append(names, records.Checkpoint)
		}
	}
	if len(names) == 0 {
		return nil
	}
	var state driver.CheckpointState
	err := c.call(ctx, "read checkpoints", func(ctx context.Context) error { return run(ctx, readCheckpoints(&state, names...)) })
	if err != nil {
		return err
	}
	for i := range reports {
		reports[i].Unread = slices.DeleteFunc(reports[i].Unread, func(r driver.LostRecords) bool { return state.Rows[r.Checkpoint].Position >= r.To })
	}
	return nil
}

// The methods below tell lost commits from events that look the same, such as an erasure. They read on the primary.

// Peek implements driver.LossEvidence. It returns the outcome that each claim would have, without claiming anything.
func (c checkpoints) Peek(ctx context.Context, claims []driver.Claim) ([]driver.Entry, error) {
	if len(claims) == 0 {
		return nil, nil
	}
	return call(ctx, c.store, "look for lost keys", func(ctx context.Context) ([]driver.Entry, error) {
		entries, _, err := peekOutcomes(ctx, c.readPrimary, claims)
		return entries, err
	})
}

// ErasedWithin implements driver.LossEvidence. It reports whether the audit log has an erasure or an undo that is at
// most age old, and may have removed keys or parked messages of the consumer.
func (c checkpoints) ErasedWithin(ctx context.Context, consumer string, age time.Duration) (bool, error) {
	return call(ctx, c.store, ofConsumer("look for an erasure", consumer), func(ctx context.Context) (bool, error) {
		return Exists(ctx, c.readPrimary, `from @inbox_actions where action in ('forget', 'forget keys', 'undo')
  and (consumer = $1 or consumer = '') and acted_at >= {now} - {interval $2}`, consumer, age.Microseconds())
	})
}

// OlderRows implements driver.LossEvidence. It reports which of three tables have a row that is older than age. It
// needs no index, because its scans end early: either the tables were just emptied, or nearly every row matches.
func (c checkpoints) OlderRows(ctx context.Context, age time.Duration) (driver.OlderRows, error) {
	return call(ctx, c.store, "look for old rows", func(ctx context.Context) (older driver.OlderRows, err error) {
		has := func(tableAndTime string, found *bool) Statement {
			return statement(`select 1 from `+tableAndTime+` < {start} - {interval $1} limit 1`, age.Microseconds()).ScanIfAny(found, new(int))
		}
		err = c.readPrimary(ctx, has(`@inbox_checkpoints where saved_at`, &older.Checkpoints), has(`@inbox where processed_at`, &older.Keys),
			has(`@inbox_consumers where first_seen_at`, &older.Consumers))
		return older, err
	})
}

// Readers implements driver.LossEvidence. It returns the consumers of each source. It finds them in inbox_horizons,
// which has a row for each source from which a consumer has had a message.
func (c checkpoints) Readers(ctx context.Context, sources []string) (map[string][]string, error) {
	return call(ctx, c.store, "read the consumers of sources", func(ctx context.Context) (map[string][]string, error) {
		query := statement(`select h.consumer, h.source from @inbox_horizons as h where h.source {in-texts $1}`, TextList(sources))
		rows, err := Query(ctx, c.readPrimary, query, func(p *partitions.Partition) []any { return []any{&p.Consumer, &p.Source} })
		readers := map[string][]string{}
		for _, p := range rows {
			readers[p.Source] = append(readers[p.Source], p.Consumer)
		}
		return readers, err
	})
}
