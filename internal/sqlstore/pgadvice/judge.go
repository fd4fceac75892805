package pgadvice

import (
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// The versions that are tested.
const (
	oldest = 15
	newest = 18
)

const (
	// short is a timeout that the inbox's own statements may reach.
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

// Findings collects findings.
type Findings []driver.Finding

// Add appends a finding if it applies.
func (l *Findings) Add(applies bool, severity driver.Severity, code, setting string, value any, meaning, advice string) {
	if applies {
		*l = append(*l, driver.Finding{
			Code: code, Severity: severity, Setting: setting, Value: fmt.Sprint(value), Meaning: meaning, Advice: advice,
		})
	}
}

func aboutServer(f *facts) Findings {
	var l Findings
	major := f.Version / 10_000
	l.Add(major < oldest, driver.SeverityError, "server_version", "server_version", major,
		fmt.Sprintf("This PostgreSQL is older than %d, the oldest supported version.", oldest), "Upgrade the server.")
	l.Add(major > newest, driver.SeverityInfo, "server_version", "server_version", major,
		fmt.Sprintf("This PostgreSQL is newer than %d, the newest that was tested.", newest), "Look for a newer release of ackafter.")
	l.Add(f.Recovery, driver.SeverityError, "standby", "pg_is_in_recovery()", "true",
		"This is a standby: nothing can be claimed.", "Connect to the primary; with several hosts in the URL, target_session_attrs=read-write finds it.")
	l.Add(f.ReadOnly == "on", driver.SeverityError, "read_only", "default_transaction_read_only", f.ReadOnly,
		"Transactions are read-only: nothing can be claimed.", "Turn it off for the role or the database of the service (alter role ... set).")
	l.Add(f.Role == "replica", driver.SeverityWarning, "guard", "session_replication_role", f.Role,
		"Foreign keys are not enforced, so the guard against a handler that commits by itself is off.", "Set it to origin for the service.")
	off := f.clockOff.Abs()
	l.Add(off > clockMargin, driver.SeverityInfo, "clock", "clock_timestamp()", "off by "+f.clockOff.Round(time.Millisecond).String(),
		"The clocks of this process and of the database differ. Expiry and retry times use the database's clock; event times and logs do not.",
		"Synchronise both with NTP.")
	return l
}

func aboutDurability(f *facts) Findings {
	var l Findings
	const name = "synchronous_commit"
	l.Add(f.Fsync == "off", driver.SeverityError, "fsync", "fsync", f.Fsync,
		"A crash of the machine can lose acked messages' writes and corrupt the database.", "Turn it on.")
	l.Add(f.FullPageWrites == "off", driver.SeverityError, "full_page_writes", "full_page_writes", f.FullPageWrites,
		"A crash of the machine can leave half-written pages, in the inbox, too.", "Turn it on, unless the file system writes pages as a whole.")
	l.Add(f.Durability == "off", driver.SeverityInfo, "durability_off", name, f.Durability,
		"The store's own transactions override it, so acked writes are durable. Your own transactions (Store.Claim) do not: a crash of the server can lose their last commits.",
		"Leave it if you do not use Store.Claim, or set it to on for the service.")
	if f.StandbyNames == "" {
		return l
	}
	l.Add(f.Durability == "local", driver.SeverityWarning, "durability_local", name, f.Durability,
		"There are synchronous standbys, but this service does not wait for them: a failover can lose the writes of the last acked messages.",
		"Set it to on for the service, or be ready to rewind the broker after a failover.")
	l.Add(f.Durability == "remote_write", driver.SeverityWarning, "durability_remote_write", name, f.Durability,
		"A standby has a transaction in memory when it is acked, not on its disk: if primary and standby fail at once, it is lost.",
		"Set it to on for the service.")
	waits := f.Durability != "local"
	l.Add(waits && f.SeesStandbys && f.Standbys == 0, driver.SeverityError, "standby_missing", "synchronous_standby_names", f.StandbyNames,
		"No synchronous standby is connected: every COMMIT waits, and nothing is acked.",
		"Bring the standby back, or take it out of the setting. Do not cancel a waiting COMMIT: it would become visible without being replicated.")
	return l
}

func milliseconds(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

// shorter reports whether limit can expire within the duration t. A t that is not positive is
// unlimited.
func shorter(limit, t time.Duration) bool { return limit > 0 && (t <= 0 || limit < t) }

func bound(t time.Duration) string {
	if t <= 0 {
		return "a handler has no bound"
	}
	return fmt.Sprintf("a handler may take %v", t)
}

func aboutLimits(f *facts, store *Store, r driver.AdviceRequest) Findings {
	var l Findings
	takes := r.HandlerTimeout
	idle := milliseconds(f.Idle)
	l.Add(shorter(idle, takes) && !store.BoundsIdle && takes <= 0, driver.SeverityWarning,
		"idle_in_transaction", "idle_in_transaction_session_timeout", idle,
		"A handler that sends no statement for this long loses its transaction. Its message runs again without using an attempt.",
		"Set Config.HandlerTimeout: the store then sets a limit of its own.")
	l.Add(shorter(idle, takes) && (store.BoundsIdle || takes > 0), driver.SeverityInfo,
		"idle_in_transaction", "idle_in_transaction_session_timeout", idle,
		"The store's own transactions override it. It ends your own transactions (Store.Claim) if they are idle for this long.", "Nothing, unless you use Store.Claim.")
	whole := takes
	if whole > 0 {
		whole += r.LockTimeout + max(r.BatchTime, 0) + margin
	}
	transaction := milliseconds(f.Transaction)
	l.Add(shorter(transaction, whole), driver.SeverityWarning, "transaction_timeout", "transaction_timeout", transaction,
		"A transaction that takes longer loses its connection. That counts as an outage, so receiving pauses, and its messages run repeatedly without using attempts ("+bound(takes)+").",
		"Turn it off for the service, or set it above LockTimeout + BatchTime + HandlerTimeout.")
	for name, limit := range map[string]time.Duration{"statement_timeout": milliseconds(f.Statement), "lock_timeout": milliseconds(f.Lock)} {
		l.Add(limit > 0 && limit < short, driver.SeverityWarning, name, name, limit,
			"It also limits the inbox's own statements at the end of a transaction and between transactions. On a busy server they fail, although the message is not at fault.",
			"Set at least some seconds for the service.")
		l.Add(limit >= short && shorter(limit, takes), driver.SeverityInfo, name, name, limit,
			"A statement of a handler ends there, although "+bound(takes)+": "+map[string]string{
				"statement_timeout": "a failed attempt.", "lock_timeout": "tried again, without an attempt used.",
			}[name],
			"Nothing, if that is what you want.")
	}
	session := milliseconds(f.IdleSession)
	l.Add(session > 0 && (store.MaxIdle <= 0 || session < store.MaxIdle), driver.SeverityInfo,
		"idle_session", "idle_session_timeout", session,
		"The server closes idle connections that the pool still keeps. Using one can look like a brief outage.",
		"Turn it off for the service, or let the pool close idle connections sooner (MaxConnIdleTime, SetConnMaxIdleTime).")
	return l
}

func aboutConnections(f *facts, store *Store, r driver.AdviceRequest, pooler Pooler) Findings {
	var l Findings
	size := store.PoolSize
	for _, limit := range []struct {
		setting string
		n       int
	}{{"max_connections", f.Connections}, {"role's connection limit", f.RoleLimit}, {"database's connection limit", f.DatabaseLimit}} {
		l.Add(limit.n >= 0 && size > limit.n && !pooler.Present, driver.SeverityWarning, "pool_size", limit.setting, limit.n,
			fmt.Sprintf("The pool may open %d connections, but the server allows this role %d. A refused connection counts as an outage.", size, limit.n),
			"Lower the pool's size; all processes of the service count together.")
	}
	l.Add(size > 0 && r.Workers >= size, driver.SeverityWarning, "workers", "Config.Workers", r.Workers,
		fmt.Sprintf("Workers can hold all %d connections of the pool: a handler that takes a second one waits until its timeout, and parked messages are retried late.", size),
		"Leave at least one connection more than there are workers.")
	return l
}

func aboutPooler(p Pooler) Findings {
	var l Findings
	mode := "sent as " + p.Mode
	if p.Mode == "" {
		mode = "mode not known"
	}
	switch {
	case p.Refuses:
		l.Add(true, driver.SeverityError, "pooler_statement", "pooler", "statement mode",
			"The pooler rejects transactions, so nothing can be claimed.", "Use transaction mode (pool_mode), or connect to the server itself.")
	case p.Mixes:
		l.Add(true, driver.SeverityError, "pooler_prepared", "pooler", "transaction mode, statements "+mode,
			"The pooler shares connections between transactions and loses prepared statements: statements fail at random.",
			"Set the query mode of pgx to exec, cache_describe or simple_protocol, or have the pooler carry prepared statements (max_prepared_statements of PgBouncer, 1.21 or newer).")
	case p.Shares:
		l.Add(true, driver.SeverityInfo, "pooler_transaction", "pooler", "transaction mode, statements "+mode,
			"This works, but a handler's session state (advisory locks, temporary tables, settings) does not outlast its transaction. This check cannot see the pooler's timeouts.",
			"Keep its query_timeout and idle_transaction_timeout above HandlerTimeout.")
	case p.Present:
		l.Add(true, driver.SeverityInfo, "pooler", "pooler", "present",
			"There is a pooler between this process and the server, but it did not share connections during this check. This check cannot see its timeouts.",
			"Keep its query_timeout and idle_transaction_timeout above HandlerTimeout.")
	}
	return l
}

func aboutVacuum(f *facts) Findings {
	var l Findings
	l.Add(f.Autovacuum == "off", driver.SeverityWarning, "autovacuum", "autovacuum", f.Autovacuum,
		"Nothing vacuums dead rows: the tables grow and get slower.", "Turn it on.")
	l.Add(f.Autovacuum == "on" && f.TrackCounts == "off", driver.SeverityWarning, "autovacuum", "track_counts", f.TrackCounts,
		"Autovacuum does not see which tables need it.", "Turn it on.")
	return l
}

func aboutWork(f *facts, store *Store, r driver.AdviceRequest) Findings {
	var l Findings
	frozen := f.Isolation == "repeatable read" || f.Isolation == "serializable"
	l.Add(frozen && !store.Isolated, driver.SeverityInfo, "isolation", "default_transaction_isolation", f.Isolation,
		"Handlers run at this level. This works, but serialization failures make messages run again, and each claim costs more.",
		"Set the store's Config.Isolation if that is not wanted for handlers.")
	l.Add(r.BatchSize > subtransactions, driver.SeverityInfo, "batch_size", "Config.BatchSize", r.BatchSize,
		"A transaction with more than 64 savepoints makes every other reader of the server look them up, which is slow.",
		fmt.Sprintf("Keep BatchSize at %d or less, or use a bulk handler.", subtransactions))
	return l
}
