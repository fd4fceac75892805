package mysql

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/schema/migrate"
	"github.com/ackafter/ackafter/internal/schema/tables"
	"github.com/ackafter/ackafter/internal/sqlstate"
	"github.com/ackafter/ackafter/internal/sqlstore"
	"github.com/ackafter/ackafter/internal/sqlstore/advice"
	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
)

// This file checks the server's settings and the inbox's tables, and reports each problem as a finding.

// Check implements dialect.Dialect. It returns an error if the server or the tables could lose a message or run it
// twice, even without a crash.
func (d *mysql) Check(ctx context.Context, conn dialect.Querier) error {
	_, found, err := d.fatalFindings(ctx, conn)
	if err == nil && len(found) > 0 {
		f := found[0]
		err = fmt.Errorf("%s is %s. %s %s", f.Setting, f.Value, f.Meaning, f.Advice)
	}
	return err
}

const (
	tablesWhere = `select t.table_name from information_schema.tables as t where t.table_schema = database() and `

	// otherEngines lists up to 20 tables whose engine has no transactions.
	otherEngines = tablesWhere + `t.engine in (select e.engine from information_schema.engines as e where e.transactions = 'NO') order by 1 limit 20`
	// mayClaim is false for a role that only reads.
	mayClaim = `exists (select 1 from information_schema.columns where table_schema = database() and table_name = 'inbox' and privileges like '%insert%')`
	// hasTable reports whether the user may see the table $1.
	hasTable = `select exists (` + tablesWhere + `t.table_name = convert($1 using utf8mb4))`
)

// unsafeTables finds the inbox's tables that do not use InnoDB, or whose key columns are no longer binary. A conversion
// of the database's character set leaves binary columns alone, but a migration tool may not.
//
// Its finding stops a consumer. So it leaves out the tables on which another engine cannot lose a message. The query
// otherEngines reports those.
var unsafeTables = tablesWhere + `t.table_name in ('` + strings.Join(tables.Names(mustBeInnoDB), `', '`) + `') and t.engine <> 'InnoDB'
union select t.table_name from information_schema.columns as t where t.table_schema = database() and t.table_name in ('inbox', 'inbox_parked')
  and t.column_name in ('tenant', 'consumer', 'message_key') and t.data_type <> 'varbinary'`

// mustBeInnoDB is true of the tables that are written in the transactions of handlers and relays. Those are the
// outbox's tables, and the consumer's tables except those that only serve to detect lost commits (tables.Recover).
func mustBeInnoDB(t tables.Table) bool {
	isOutbox := t.Readers == tables.Relay
	return isOutbox || t.Readers == tables.Consumer && t.For(tables.Recover) == 0
}

// names runs a query for names, and returns them separated by commas.
func (d *mysql) names(ctx context.Context, conn dialect.Querier, query string) (string, error) {
	all, err := sqlstore.Query(ctx, dialect.Runner(d.sql, conn), statement(query), func(name *string) []any { return []any{name} })
	return strings.Join(all, ", "), err
}

// fatalFindings reads the server's variables, and returns them with the findings that make Check fail.
func (d *mysql) fatalFindings(ctx context.Context, conn dialect.Querier) (s server, found advice.Findings, err error) {
	if s, err = d.readServer(ctx, conn); err != nil {
		return nil, nil, err
	}
	const supported = "Use MySQL 8.0 to 9.6, or MariaDB 10.11, with one server that takes writes."
	product := s.unsupportedProduct()
	found.AddIf(product != "", advice.Finding{
		Severity: driver.SeverityError, Code: "server_version", Setting: "the server", Value: product,
		Meaning: "It is not supported: the inbox relies on the locks of one InnoDB.",
		Advice:  supported,
	})
	found.AddIf(product == "" && s.isTooOld(), advice.Finding{
		Severity: driver.SeverityError, Code: "server_version", Setting: "version", Value: s["version"],
		Meaning: "This server is too old.",
		Advice:  supported,
	})
	if len(found) > 0 {
		return s, found, nil
	}
	var foreign string
	err = conn.QueryRowContext(ctx, migrate.MySQL{}.ForeignTableQuery()).Scan(&foreign)
	found.AddIf(foreign != "", advice.Finding{
		Severity: driver.SeverityError, Code: "table_definition", Setting: "table " + foreign, Value: "not ackafter's",
		Meaning: "It was not created by ackafter, or its columns were changed.",
		Advice:  "Rename it and run what `ackafter migrate sql --dialect mysql` prints, or give ackafter its own database: see Name clashes in docs/deploying.md.",
	})
	if err != nil || foreign != "" {
		return s, found, err
	}
	names, err := d.names(ctx, conn, unsafeTables)
	found.AddIf(names != "", advice.Finding{
		Severity: driver.SeverityError, Code: "table_definition", Setting: names, Value: "changed",
		Meaning: "Without InnoDB a failed message keeps its key, and without binary columns different keys count as one. Both lose messages.",
		Advice:  "Restore the definition that `ackafter migrate sql --dialect mysql` prints.",
	})
	found.AddIf(s["log_bin"] == "ON" && s["binlog_format"] == "STATEMENT", advice.Finding{
		Severity: driver.SeverityError, Code: "binlog_format", Setting: "binlog_format", Value: "STATEMENT",
		Meaning: "The inbox uses READ COMMITTED, which cannot write with this format.",
		Advice:  "Set it to ROW or MIXED.",
	})
	found.AddIf(s["unique_checks"] == "OFF", advice.Finding{
		Severity: driver.SeverityError, Code: "unique_checks", Setting: "unique_checks", Value: "OFF",
		Meaning: "The server may store a message twice.",
		Advice:  "Turn it on for the service's connections.",
	})
	return s, found, err
}

// Advise implements dialect.Dialect. It returns the findings that make Check fail, and then those about the server's
// variables, the isolation level, tables without transactions, the stored procedure and the tables' rows.
func (d *mysql) Advise(ctx context.Context, db *sql.DB, conn *sql.Conn, r driver.AdviceRequest) ([]driver.Finding, error) {
	s, found, err := d.fatalFindings(ctx, conn)
	if err != nil || s.unsupportedProduct() != "" || s.isTooOld() {
		return found, err
	}
	if s.leavesTransactionsOpen() {
		defer func() { _, _ = conn.ExecContext(ctx, "commit and no chain no release") }() // Its queries have only read.
	}
	found = append(found, s.judge(db.Stats().MaxOpenConnections, r)...)
	found = append(found, d.isolationFindings(s)...)
	names, err := d.names(ctx, conn, otherEngines)
	if err != nil {
		return found, err
	}
	found.AddIf(names != "", advice.Finding{
		Severity: driver.SeverityWarning, Code: "non_transactional", Setting: "tables", Value: names,
		Meaning: "A rollback does not undo writes to these tables, so a handler that writes to one and fails makes a dead letter. After a crash the write can happen twice.",
		Advice:  "Convert those that handlers write to: alter table ... engine = InnoDB.",
	})
	var lacksProcedure bool
	if err := conn.QueryRowContext(ctx, `select `+mayClaim+` and not `+tables.HasProcedure).Scan(&lacksProcedure); err != nil {
		return found, err
	}
	found.AddIf(lacksProcedure, advice.Finding{
		Severity: driver.SeverityWarning, Code: "claim_procedure", Setting: "procedure " + tables.Procedure, Value: "missing or not granted",
		Meaning: "Each message takes several more round trips. Nothing is lost.",
		Advice:  "Run `ackafter migrate up`, which restores it after a dump without routines, and then what `ackafter migrate grants` prints.",
	})
	more, err := d.aboutRows(ctx, conn, r)
	if sqlstate.Is(err, sqlstate.UndefinedTable, sqlstate.InsufficientPrivilege) { // Store.CheckAccess reports that.
		err = nil
	}
	return append(found, more...), err
}

// durabilityFindings reports the settings with which a crash loses commits. A session cannot override them.
func (s server) durabilityFindings() (found advice.Findings) {
	const flushLog, syncBinlog = "innodb_flush_log_at_trx_commit", "sync_binlog"
	found.AddIf(s[flushLog] == "0" || s[flushLog] == "2", advice.Finding{
		Severity: driver.SeverityError, Code: flushLog, Setting: flushLog, Value: s[flushLog],
		Meaning: "What was acked can be lost when the server or its machine crashes. A session cannot override this setting.",
		Advice:  "Set it to 1.",
	})
	found.AddIf(s["log_bin"] == "ON" && s[syncBinlog] != "1", advice.Finding{
		Severity: driver.SeverityError, Code: syncBinlog, Setting: syncBinlog, Value: s[syncBinlog],
		Meaning: "After a crash of the machine, what was acked can be rolled back, or be missing on replicas.",
		Advice:  "Set it to 1.",
	})
	return found
}

// judge returns the findings about the server's variables and the consumer's configuration that do not make Check fail.
func (s server) judge(poolSize int, r driver.AdviceRequest) (found advice.Findings) {
	add := func(applies bool, severity driver.Severity, name, meaning, remedy string) {
		found.AddIf(applies, advice.Finding{
			Severity: severity, Code: name, Setting: name, Value: s[name],
			Meaning: meaning,
			Advice:  remedy,
		})
	}
	found = s.durabilityFindings()
	add(s["read_only"] != "OFF", driver.SeverityError, "read_only", "The server takes no writes: nothing can be claimed.", "Connect to the primary.")
	add(s["innodb_read_only"] == "ON", driver.SeverityError, "innodb_read_only", "InnoDB takes no writes: nothing can be claimed.", "Connect to the primary.")
	add(s["innodb_deadlock_detect"] == "OFF", driver.SeverityWarning, "innodb_deadlock_detect",
		"Handlers that deadlock wait for their timeout, which uses an attempt.", "Turn it on.")
	timeout := s.semisyncTimeout()
	millis, _ := strconv.ParseUint(s[timeout], 10, 64)
	found.AddIf(timeout != "" && millis < uint64(time.Hour/time.Millisecond), advice.Finding{
		Severity: driver.SeverityWarning, Code: "semisync_timeout", Setting: timeout, Value: s[timeout],
		Meaning: "After that many milliseconds without a replica, replication turns asynchronous, and a failover can lose the writes of acked messages.",
		Advice:  "Set it above your longest outage of the replicas, and to at least 3600000.",
	})
	// Only information: the server may have no replica, or replicas with other settings.
	found.AddIf(s.reordersCommits(), advice.Finding{
		Severity: driver.SeverityInfo, Code: "commit_order", Setting: "replica_preserve_commit_order", Value: "OFF",
		Meaning: "A replica with these settings can have a checkpoint without the commits before it. If it is promoted, their loss can go unnoticed.",
		Advice:  "Turn it on for every server that can be promoted.",
	})
	const defaultOfMariaDB = 16 << 20
	packet, _ := strconv.Atoi(s["max_allowed_packet"])
	add(packet < defaultOfMariaDB, driver.SeverityWarning, "max_allowed_packet",
		"A larger message cannot be parked, so it stays unacked if its handler fails.", "Set it above the size of the largest message.")
	connections, _ := strconv.Atoi(s["max_connections"])
	add(max(poolSize, r.Workers) > connections, driver.SeverityWarning, "max_connections",
		"This process alone may open more connections than the server allows.", "Lower SetMaxOpenConns or Workers, or raise it.")
	found.AddIf(r.BatchSize > 1, advice.Finding{
		Severity: driver.SeverityWarning, Code: "batch_locks", Setting: "BatchSize", Value: r.BatchSize,
		Meaning: "On MySQL a handler in a batch waits for locks while it holds those of the earlier messages. After a deadlock or a CALL, the whole batch runs again, one message at a time. " +
			"At REPEATABLE READ each handler gets a transaction of its own, so batches only add work.",
		Advice: "Leave BatchSize at its default, or use a bulk handler.",
	})
	return found
}

// aboutRows checks the content of the inbox's tables. It reports overdue messages, and rows in inbox_guard, which
// remain only if a handler's procedure has committed; see tx.BeforeOpaque.
func (d *mysql) aboutRows(ctx context.Context, conn *sql.Conn, r driver.AdviceRequest) (found advice.Findings, err error) {
	var committed int
	if err := conn.QueryRowContext(ctx, `select count(*) from inbox_guard`).Scan(&committed); err != nil {
		return nil, err
	}
	found.AddIf(committed > 0, advice.Finding{
		Severity: driver.SeverityWarning, Code: "handler_committed", Setting: "inbox_guard", Value: fmt.Sprint(committed, " rows"),
		Meaning: "A procedure has committed the transactions of the keys in this table, so only a part of their work may be stored.",
		Advice:  "Remove COMMIT and DDL from the procedure. Check the work of each key, and then delete its row from inbox_guard.",
	})
	unpublished, err1 := advice.Unpublished(ctx, scanner{conn}, d.sql.Expand, hasTable, r)
	overdue, err2 := advice.Overdue(ctx, scanner{conn}, d.sql.Expand, r)
	return slices.Concat(found, unpublished, overdue), cmp.Or(err1, err2)
}

// scanner is an advice.Scanner.
type scanner struct{ conn *sql.Conn }

func (s scanner) Scan(ctx context.Context, query string, args []any, dest ...any) error {
	query, args = bind(query, args)
	return s.conn.QueryRowContext(ctx, query, args...).Scan(dest...)
}
