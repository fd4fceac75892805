// Package inboxpgx stores the inbox in PostgreSQL through pgx v5. Handlers get a [pgx.Tx].
//
//	pool, err := pgxpool.New(ctx, url)
//	store, err := inboxpgx.New(pool)
//	consumer, err := inbox.New(store, "billing", key, handler, nil)
//
// It supports PostgreSQL 15 to 18. The tests cover 15 and 18, every isolation level, pgx with and
// without prepared statements, and PgBouncer in transaction mode. For Citus, see docs/scaling.md.
//
// [Store.Migrate] creates the tables. Package migrations has them as plain SQL.
//
// # The handler's transaction
//
// A handler may use all of pgx.Tx: Exec, Query, SendBatch, CopyFrom, Prepare, large objects, nested
// transactions, its own savepoints, and Conn. It must not end the transaction, which also holds the
// message's key and, in a batch, the work of other messages.
//
//   - Commit, Rollback and SQL that begins or ends a transaction return [ErrRefused] and do not
//     reach the server. If the handler ignores that and returns nil, the run fails with
//     inbox.ErrSwallowed. Do not write "defer tx.Rollback(ctx)".
//   - The store cannot see statements that go through Conn or a large object. If one of them ends
//     the transaction, the store returns inbox.ErrTxEnded after the handler. In a batch, such a
//     COMMIT fails.
//   - After a failed statement, PostgreSQL rejects the rest of the transaction. If the handler
//     ignores the error and returns nil, the run fails with an error that names the statement. To
//     continue after an expected error, run the statement in a nested transaction (tx.Begin).
//   - When the handler returns, the store closes its open rows. An error of those rows fails the
//     run. The Tx then rejects all calls. Do not keep the results of Conn or LargeObjects either.
//
// A handler may change search_path, the role and timeouts. The store's own statements do not depend
// on them. A batch starts no further handler after one that sent SET or set_config, or used Conn.
// The store cannot see settings that a function changes, so later messages of the batch inherit them.
//
// # Round trips
//
// A transaction adds two round trips to the handler's: one for BEGIN and the claims, and one for the results and
// COMMIT. The first also checks whether the messages' lanes (ordering groups) have parked messages. For a single
// message, the store saves the first round trip by sending the claim with the previous COMMIT. The worker then keeps
// its connection for up to a second. That needs a spare connection in the pool, and a pool without acquire or release
// hooks.
//
// A write takes no round trip of its own if the handler passes it to [Queue]. A pgx tracer sees it in a pgx.Batch.
//
// In a batch, the store sends each savepoint together with the handler's first statement, if that statement is a Query,
// or an Exec with arguments, and has succeeded on the connection before. A pgx tracer sees the two as a pgx.Batch.
// Before any other statement, the savepoint takes its own round trip.
//
// Duplicates take two round trips, or one while the consumer gets only duplicates. An expired key, a
// parked duplicate or a failed handler adds one or two. On a new connection, pgx first prepares each
// statement.
//
// # Parked messages
//
// A poll for parked messages takes one round trip, and a second one to lease those that are due. It
// skips rows that other processes have locked. Dead letters and retries that are not yet due cost
// nothing. While messages wait behind others, each poll also checks up to 1,000 lanes, which takes
// the server a few milliseconds. The next poll continues with the following lanes. If more messages
// are due than the consumer asks for, the lanes take turns.
//
// A message still runs after its lease has expired, unless another process has leased it. Its
// transaction locks the parked row.
//
// # Poolers
//
// Behind PgBouncer in transaction mode, or any pooler that does not keep prepared statements, set
// the pool's DefaultQueryExecMode to pgx.QueryExecModeExec, QueryExecModeCacheDescribe or
// QueryExecModeSimpleProtocol.
package inboxpgx
