// Package driver defines the interfaces that an inbox store implements, as
// database/sql/driver does for database/sql. Most programs only need package inbox.
//
// A store implements [Store] and [Batch]. Everything else is optional:
//
//   - [Parker] returns parked messages for their next attempt.
//   - [Purger] deletes expired keys.
//   - [CrashCounter] counts the crashes during which a message was running.
//   - [Copier] and [Redriver] track copies of dead letters on a broker.
//   - [ReplayRecorder] counts how often keys came again.
//   - [Leaser] holds a claim across several transactions.
//   - [Pauser] stores pauses, and [InstanceRecorder] what processes report about themselves.
//   - [OutboxStore] stores outgoing messages for package outbox. A relay reads them through [OutboxQueue].
//   - [Scheduler] keeps outgoing messages until they are due. A relay moves them through [ScheduleQueue].
//   - [Inspector], [Peeker], [ParkedAdmin], [OutboxAdmin], [Eraser] and [Advisor] serve operators.
//   - [PoolSizer], [SingleWriter] and [Sharder] describe the database.
//
// A batch may also implement [Sealer], [SkipRecorder] and [Chainer].
//
// A wrapper of a store keeps the optional interfaces if it has a method Unwrap without parameters
// that returns the store, as any type. Each interface is taken from the outermost value that has
// all its methods. Unwrap must always return the same store. The same holds for a batch, except
// for [Chainer], which would bypass the wrapper's Commit. For wrappers, also note:
//
//   - For pipeline.New, embed pipeline.Store. For outbox.New, embed [OutboxStore]. Both need Unwrap
//     too.
//   - To intercept an optional interface, implement all its methods. Pipelines and leased HTTP
//     requests begin their transactions through [Leaser].
//   - A busy consumer begins its next transaction together with a commit, without Begin. Wrap the
//     batch too to see every one.
//   - A wrapper of a batch should embed [Batch] or have Unwrap. If it keeps the batch in an
//     unexported field instead, each handler gets its own transaction, and the reasons of Skip are
//     not stored.
//
// The stores inboxpgx and inboxsql implement all that apply to them. drivertest.RunStore tests a
// store against the rules in this package.
//
// Unless a comment says otherwise, the methods of a store may be called concurrently, return
// when their context is canceled, and use the database's clock.
package driver
