// Package inboxsql stores the inbox in SQLite, PostgreSQL, MySQL or MariaDB through database/sql. Handlers get a
// *sql.Tx.
//
//	db, err := sql.Open("sqlite", inboxsql.SQLiteDSN("orders.db")) // modernc.org/sqlite
//	store, err := inboxsql.New(db)
//	consumer, err := inbox.New(store, "billing", keyfunc.JSON("orderId"),
//		func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
//			_, err := tx.ExecContext(ctx, `insert into charges ...`)
//			return err
//		}, nil)
//
// The package imports no driver. It supports modernc.org/sqlite, github.com/jackc/pgx/v5/stdlib,
// github.com/lib/pq, bun's pgdriver and github.com/go-sql-driver/mysql. If your program uses
// pgx directly, use package inboxpgx.
//
// [Store.Migrate] creates the tables. Package migrations has them as plain SQL.
//
// # The handler's transaction
//
// The transaction also holds the message's key, and in a batch the work of other messages. So the
// store applies these rules to the *sql.Tx:
//
//   - Commit, Rollback and SQL that begins or ends a transaction return [ErrRefused]. The run then
//     fails, even if the handler ignores the error. Do not write "defer tx.Rollback()".
//   - If such a statement still reaches the database, Finish or Commit returns inbox.ErrTxEnded. In
//     a batch on PostgreSQL, and always on SQLite, a guard row with a deferred foreign key makes that COMMIT fail.
//   - A handler may use its own savepoints.
//   - On MySQL and SQLite a handler may catch an error about its data, such as a duplicate key. Any other
//     failed statement fails the run. If the handler ignores the error, the store returns
//     inbox.ErrSwallowed with the statement's text. To continue, roll back to your own savepoint.
//   - When the handler returns, the store closes its open rows and statements. The transaction
//     rejects all later calls.
//   - Tx.Stmt rejects a statement that was prepared on the *sql.DB ("statement from different
//     database used"). Prepare it on the transaction.
//
// Code that holds a *sql.DB or begins its own transactions can use [Store.JoinedDB] instead of the *sql.Tx.
//
// # SQLite
//
// SQLite allows one writing transaction at a time, so a Store runs one batch at a time, see
// [Store.PoolSize]. A handler must write through its transaction. A write through the *sql.DB
// would wait for the handler's own lock.
//
// Several processes may share one file. Polling for parked messages takes no write lock while none
// is due. A write outside of a batch waits up to 10 s for the batches of its *sql.DB, and then returns
// inbox.ErrInFlight. It waits busy_timeout for other processes.
//
// Every connection needs "synchronous" FULL or EXTRA for durability, and "foreign_keys" for the
// guard row. [SQLiteDSN] sets both, and [Store.Check] reports if one is missing. Check also rejects
// an in-memory database, because it is not durable and each connection has its own.
//
// # MySQL and MariaDB
//
// Set [Config.Isolation] to sql.LevelRepeatableRead, so that handlers get the locks of a plain transaction.
// Statements that commit implicitly, such as DDL, return [ErrRefused]. After a
// deadlock the transaction rejects all statements. The store can detect a procedure's COMMIT, but cannot prevent
// it; docs/mysql.md says what is left then.
//
// The errors about data that a handler may catch are a duplicate key, a violated constraint, a value that does not
// fit, a SIGNAL and a failed NOWAIT. If a handler fails after it has used a named lock, a variable, a temporary table
// or a procedure, the store closes the connection. It cannot see what a trigger or a stored function leaves behind.
// To cancel a statement, the store ends its session with KILL, but never during a commit.
//
// As after BeginTx with a level, @@transaction_isolation may show the session's level instead of the transaction's.
// Calls of the outbox do not take the transaction's snapshot. Keys compare as bytes, and times are stored as
// microseconds since 1970. A message that exceeds max_allowed_packet cannot be parked, so it stays unacked if it
// fails. "ackafter stats" counts all keys instead of a sample.
//
// These locks can cause waits:
//
//   - Above READ COMMITTED, the Cancel of a scheduled message locks a gap. Two handlers that cancel and then schedule
//     can deadlock and run again, so make both calls last in the handler.
//   - Above READ COMMITTED, a wait for a locked key can also block new neighboring keys. Run long transactions that
//     call Store.Claim at READ COMMITTED.
//   - Store.Claim with inbox.WithMessage needs a free second connection. Otherwise it takes a lock that can block the
//     purge and other messages until the commit.
//   - In a batch, a handler that waits for a lock keeps the locks of the earlier messages. After a deadlock or a
//     CALL, the messages run one by one.
//
// # PostgreSQL
//
// The guard row uses a deferred constraint. So a handler in a batch must not execute "set
// constraints all immediate". Name the constraints instead.
//
// A busy worker keeps its connection for several messages, see [Config.NoChaining].
//
// Behind a pooler in transaction mode, set pgx's default_query_exec_mode to exec or simple_protocol, or lib/pq's
// binary_parameters to yes. The store prepares its claim with SQL PREPARE on each connection. If a pooler loses or
// rejects that statement, the server logs an error, and the store falls back to ordinary statements with parameters.
// The consumer then logs the finding fast_path. With [Config.NoChaining], the store does not try to prepare the claim.
//
// With pgdriver, set ReadTimeout (default 10 s) above the consumer's HandlerTimeout. A statement
// that takes longer counts as a lost connection. pgdriver cannot cancel a statement, so the store
// closes the connection when the statement's context is canceled. The server then aborts the statement
// within about a second, except on Windows. This does not work through a driver that wraps pgdriver.
package inboxsql
