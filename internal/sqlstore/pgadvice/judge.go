package pgadvice

import (
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/sqlstore/advice"
)

// This file turns the facts about a server into findings. Each function here whose name begins with "about" covers one
// subject.

// The oldest and the newest major version of PostgreSQL that are tested.
const (
	oldest = 15
	newest = 19
)

const (
	// short is the value below which a server's timeout may also end the inbox's own statements.
	short = time.Second
	// margin is the time that a transaction needs in addition to its handlers.
	margin = 5 * time.Second
	// clockMargin is how much two clocks may differ.
	clockMargin = 5 * time.Second
	// subtransactions is how many savepoints a transaction may have before it slows down other
	// readers.
	subtransactions = 60
)

// judge turns the facts into findings.
func judge(f *facts, store *Store, r driver.AdviceRequest, pooler Pooler) []driver.Finding {
	return slices.Concat(
		aboutServer(f), aboutDurability(f), aboutLimits(f, store, r), aboutConnections(f, store, r, pooler),
		aboutPooler(pooler), aboutTables(f, store), aboutVacuum(f), aboutWork(f, store, r),
	)
}

// aboutServer reports an untested version, a server that takes no writes, disabled foreign keys and a wrong clock.
func aboutServer(f *facts) advice.Findings {
	var l advice.Findings
	major := f.Version / 10_000
	l.AddIf(major < oldest, advice.Finding{
		Severity: driver.SeverityError, Code: "server_version", Setting: "server_version", Value: major,
		Meaning: fmt.Sprintf("This PostgreSQL is older than %d, the oldest supported version.", oldest),
		Advice:  "Upgrade the server.",
	})
	l.AddIf(major > newest, advice.Finding{
		Severity: driver.SeverityInfo, Code: "server_version", Setting: "server_version", Value: major,
		Meaning: fmt.Sprintf("This PostgreSQL is newer than %d, the newest that was tested.", newest),
		Advice:  "Look for a newer release of ackafter.",
	})
	l.AddIf(f.Recovery, advice.Finding{
		Severity: driver.SeverityError, Code: "standby", Setting: "pg_is_in_recovery()", Value: "true",
		Meaning: "This is a standby: nothing can be claimed.",
		Advice:  "Connect to the primary; with several hosts in the URL, target_session_attrs=read-write finds it.",
	})
	l.AddIf(f.ReadOnly == "on", advice.Finding{
		Severity: driver.SeverityError, Code: "read_only", Setting: "default_transaction_read_only", Value: f.ReadOnly,
		Meaning: "Transactions are read-only: nothing can be claimed.",
		Advice:  "Turn it off for the role or the database of the service (alter role ... set).",
	})
	l.AddIf(f.Role == "replica", advice.Finding{
		Severity: driver.SeverityWarning, Code: "guard", Setting: "session_replication_role", Value: f.Role,
		Meaning: "Foreign keys are not enforced, so the guard against a handler that commits by itself is off.",
		Advice:  "Set it to origin for the service.",
	})
	off := f.clockOff.Abs()
	l.AddIf(off > clockMargin, advice.Finding{
		Severity: driver.SeverityInfo, Code: "clock", Setting: "clock_timestamp()", Value: "off by " + f.clockOff.Round(time.Millisecond).String(),
		Meaning: "The clocks of this process and of the database differ. Expiry and retry times use the database's clock; event times and logs do not.",
		Advice:  "Synchronise both with NTP.",
	})
	return l
}

// aboutDurability reports the settings with which a crash or a failover can lose commits, and a missing synchronous
// standby.
func aboutDurability(f *facts) advice.Findings {
	var l advice.Findings
	const name = "synchronous_commit"
	l.AddIf(f.Fsync == "off", advice.Finding{
		Severity: driver.SeverityError, Code: "fsync", Setting: "fsync", Value: f.Fsync,
		Meaning: "A crash of the machine can lose acked messages' writes and corrupt the database.",
		Advice:  "Turn it on.",
	})
	l.AddIf(f.FullPageWrites == "off", advice.Finding{
		Severity: driver.SeverityError, Code: "full_page_writes", Setting: "full_page_writes", Value: f.FullPageWrites,
		Meaning: "A crash of the machine can leave half-written pages, in the inbox, too.",
		Advice:  "Turn it on, unless the file system writes pages as a whole.",
	})
	l.AddIf(f.Durability == "off", advice.Finding{
		Severity: driver.SeverityInfo, Code: "durability_off", Setting: name, Value: f.Durability,
		Meaning: "The store's own transactions override it, so acked writes are durable. Your own transactions (Store.Claim) do not: a crash of the server can lose their last commits.",
		Advice:  "Leave it if you do not use Store.Claim, or set it to on for the service.",
	})
	if f.StandbyNames == "" {
		return l
	}
	l.AddIf(f.Durability == "local", advice.Finding{
		Severity: driver.SeverityWarning, Code: "durability_local", Setting: name, Value: f.Durability,
		Meaning: "There are synchronous standbys, but this service does not wait for them: a failover can lose the writes of the last acked messages.",
		Advice:  "Set it to on for the service, or be ready to rewind the broker after a failover.",
	})
	l.AddIf(f.Durability == "remote_write", advice.Finding{
		Severity: driver.SeverityWarning, Code: "durability_remote_write", Setting: name, Value: f.Durability,
		Meaning: "A standby has a transaction in memory when it is acked, not on its disk: if primary and standby fail at once, it is lost.",
		Advice:  "Set it to on for the service.",
	})
	waits := f.Durability != "local"
	l.AddIf(waits && f.SeesStandbys && f.Standbys == 0, advice.Finding{
		Severity: driver.SeverityError, Code: "standby_missing", Setting: "synchronous_standby_names", Value: f.StandbyNames,
		Meaning: "No synchronous standby is connected: every COMMIT waits, and nothing is acked.",
		Advice:  "Bring the standby back, or take it out of the setting. Do not cancel a waiting COMMIT: it would become visible without being replicated.",
	})
	return l
}

func milliseconds(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

// shorter reports whether limit can expire within the duration t. A t that is not positive is
// unlimited.
func shorter(limit, t time.Duration) bool { return limit > 0 && (t <= 0 || limit < t) }

// bound describes the handler timeout t, for the text of a finding.
func bound(t time.Duration) string {
	if t <= 0 {
		return "a handler has no bound"
	}
	return fmt.Sprintf("a handler may take %v", t)
}

// aboutLimits reports the server's timeouts that can end a handler's transaction or statement.
func aboutLimits(f *facts, store *Store, r driver.AdviceRequest) advice.Findings {
	var l advice.Findings
	takes := r.HandlerTimeout
	idle := milliseconds(f.Idle)
	l.AddIf(shorter(idle, takes) && !store.BoundsIdle && takes <= 0, advice.Finding{
		Severity: driver.SeverityWarning, Code: "idle_in_transaction", Setting: "idle_in_transaction_session_timeout", Value: idle,
		Meaning: "A handler that sends no statement for this long loses its transaction. Its message runs again without using an attempt.",
		Advice:  "Set Config.HandlerTimeout: the store then sets a limit of its own.",
	})
	l.AddIf(shorter(idle, takes) && (store.BoundsIdle || takes > 0), advice.Finding{
		Severity: driver.SeverityInfo, Code: "idle_in_transaction", Setting: "idle_in_transaction_session_timeout", Value: idle,
		Meaning: "The store's own transactions override it. It ends your own transactions (Store.Claim) if they are idle for this long.",
		Advice:  "Nothing, unless you use Store.Claim.",
	})
	// whole is the longest time for a transaction. It is not positive if handlers have no timeout.
	whole := takes
	if whole > 0 {
		whole += r.LockTimeout + max(r.BatchTime, 0) + margin
	}
	transaction := milliseconds(f.Transaction)
	l.AddIf(shorter(transaction, whole), advice.Finding{
		Severity: driver.SeverityWarning, Code: "transaction_timeout", Setting: "transaction_timeout", Value: transaction,
		Meaning: "A transaction that takes longer loses its connection. That counts as an outage, so receiving pauses, and its messages run repeatedly without using attempts (" + bound(takes) + ").",
		Advice:  "Turn it off for the service, or set it above LockTimeout + BatchTime + HandlerTimeout.",
	})
	for name, limit := range map[string]time.Duration{"statement_timeout": milliseconds(f.Statement), "lock_timeout": milliseconds(f.Lock)} {
		l.AddIf(limit > 0 && limit < short, advice.Finding{
			Severity: driver.SeverityWarning, Code: name, Setting: name, Value: limit,
			Meaning: "It also limits the inbox's own statements at the end of a transaction and between transactions. On a busy server they fail, although the message is not at fault.",
			Advice:  "Set at least some seconds for the service.",
		})
		l.AddIf(limit >= short && shorter(limit, takes), advice.Finding{
			Severity: driver.SeverityInfo, Code: name, Setting: name, Value: limit,
			Meaning: "A statement of a handler ends there, although " + bound(takes) + ": " + map[string]string{
				"statement_timeout": "a failed attempt.", "lock_timeout": "tried again, without an attempt used.",
			}[name],
			Advice: "Nothing, if that is what you want.",
		})
	}
	session := milliseconds(f.IdleSession)
	l.AddIf(session > 0 && (store.MaxIdle <= 0 || session < store.MaxIdle), advice.Finding{
		Severity: driver.SeverityInfo, Code: "idle_session", Setting: "idle_session_timeout", Value: session,
		Meaning: "The server closes idle connections that the pool still keeps. Using one can look like a brief outage.",
		Advice:  "Turn it off for the service, or let the pool close idle connections sooner (MaxConnIdleTime, SetConnMaxIdleTime).",
	})
	return l
}

// aboutConnections reports a pool that is larger than the server allows, or too small for the workers.
func aboutConnections(f *facts, store *Store, r driver.AdviceRequest, pooler Pooler) advice.Findings {
	var l advice.Findings
	size := store.PoolSize
	for _, limit := range []struct {
		setting string
		n       int
	}{{"max_connections", f.Connections}, {"role's connection limit", f.RoleLimit}, {"database's connection limit", f.DatabaseLimit}} {
		l.AddIf(limit.n >= 0 && size > limit.n && !pooler.Present, advice.Finding{
			Severity: driver.SeverityWarning, Code: "pool_size", Setting: limit.setting, Value: limit.n,
			Meaning: fmt.Sprintf("The pool may open %d connections, but the server allows this role %d. A refused connection counts as an outage.", size, limit.n),
			Advice:  "Lower the pool's size; all processes of the service count together.",
		})
	}
	l.AddIf(size > 0 && r.Workers >= size, advice.Finding{
		Severity: driver.SeverityWarning, Code: "workers", Setting: "Config.Workers", Value: r.Workers,
		Meaning: fmt.Sprintf("Workers can hold all %d connections of the pool: a handler that takes a second one waits until its timeout, and parked messages are retried late.", size),
		Advice:  "Leave at least one connection more than there are workers.",
	})
	return l
}

// aboutPooler reports a connection pooler. Its cases go from the most harmful mode to the least.
func aboutPooler(p Pooler) advice.Findings {
	var l advice.Findings
	mode := "sent as " + p.Mode
	if p.Mode == "" {
		mode = "mode not known"
	}
	switch {
	case p.Refuses:
		l.Add(advice.Finding{
			Severity: driver.SeverityError, Code: "pooler_statement", Setting: "pooler", Value: "statement mode",
			Meaning: "The pooler rejects transactions, so nothing can be claimed.",
			Advice:  "Use transaction mode (pool_mode), or connect to the server itself.",
		})
	case p.Mixes:
		l.Add(advice.Finding{
			Severity: driver.SeverityError, Code: "pooler_prepared", Setting: "pooler", Value: "transaction mode, statements " + mode,
			Meaning: "The pooler shares connections between transactions and loses prepared statements: statements fail at random.",
			Advice:  "Set the query mode of pgx to exec, cache_describe or simple_protocol, or have the pooler carry prepared statements (max_prepared_statements of PgBouncer, 1.21 or newer).",
		})
	case p.Shares:
		l.Add(advice.Finding{
			Severity: driver.SeverityInfo, Code: "pooler_transaction", Setting: "pooler", Value: "transaction mode, statements " + mode,
			Meaning: "This works, but a handler's session state (advisory locks, temporary tables, settings) does not outlast its transaction. This check cannot see the pooler's timeouts.",
			Advice:  "Keep its query_timeout and idle_transaction_timeout above HandlerTimeout.",
		})
	case p.Present:
		l.Add(advice.Finding{
			Severity: driver.SeverityInfo, Code: "pooler", Setting: "pooler", Value: "present",
			Meaning: "There is a pooler between this process and the server, but it did not share connections during this check. This check cannot see its timeouts.",
			Advice:  "Keep its query_timeout and idle_transaction_timeout above HandlerTimeout.",
		})
	}
	return l
}

func aboutVacuum(f *facts) advice.Findings {
	var l advice.Findings
	l.AddIf(f.Autovacuum == "off", advice.Finding{
		Severity: driver.SeverityWarning, Code: "autovacuum", Setting: "autovacuum", Value: f.Autovacuum,
		Meaning: "Nothing vacuums dead rows: the tables grow and get slower.",
		Advice:  "Turn it on.",
	})
	l.AddIf(f.Autovacuum == "on" && f.TrackCounts == "off", advice.Finding{
		Severity: driver.SeverityWarning, Code: "autovacuum", Setting: "track_counts", Value: f.TrackCounts,
		Meaning: "Autovacuum does not see which tables need it.",
		Advice:  "Turn it on.",
	})
	return l
}

// aboutWork reports an isolation level or a batch size that slows down the handlers' transactions.
func aboutWork(f *facts, store *Store, r driver.AdviceRequest) advice.Findings {
	var l advice.Findings
	frozen := f.Isolation == "repeatable read" || f.Isolation == "serializable"
	l.AddIf(frozen && !store.Isolated, advice.Finding{
		Severity: driver.SeverityInfo, Code: "isolation", Setting: "default_transaction_isolation", Value: f.Isolation,
		Meaning: "Handlers run at this level. This works, but serialization failures make messages run again, and each claim costs more.",
		Advice:  "Set the store's Config.Isolation if that is not wanted for handlers.",
	})
	l.AddIf(r.BatchSize > subtransactions, advice.Finding{
		Severity: driver.SeverityInfo, Code: "batch_size", Setting: "Config.BatchSize", Value: r.BatchSize,
		Meaning: "A transaction with more than 64 savepoints makes every other reader of the server look them up, which is slow.",
		Advice:  fmt.Sprintf("Keep BatchSize at %d or less, or use a bulk handler.", subtransactions),
	})
	return l
}
