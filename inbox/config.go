package inbox

import (
	"log/slog"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/registration"
	"github.com/ackafter/ackafter/keyfunc"
)

// DefaultRetention is the default of Config.Retention. DefaultDeadRetention is how long discarded messages are kept at
// least if Parking.DeadRetention is unset.
const (
	DefaultRetention     = driver.DefaultRetention // 7 days
	DefaultDeadRetention = 30 * 24 * time.Hour
)

// Config configures a Consumer. A nil *Config means all defaults. For numbers and durations, zero selects the default.
// A negative value turns the feature off, or is an error where that would be unsafe. New copies the Config and returns
// an error that names any invalid field. The package comment explains the terms claim, lane, parked, dead letter,
// fingerprint, window and horizon.
type Config struct {
	// Workers is the number of concurrent transactions. Each holds one connection.
	//
	// Default: 4, or the pool size minus one if that is less, but at least 1.
	//
	// All consumers, webhooks, middlewares and pipelines of a process share a pool. By default they leave one connection
	// free for a handler's own queries on the pool. If the pool also serves requests, consumers leave one more for the
	// requests. So with 10 connections, at most 9 run handlers, and 8 of those for consumers if you also serve requests.
	// A busy consumer or endpoint also leaves a connection to each idle one, up to a quarter of the pool. If a small
	// pool serves requests, a consumer gets all of the consumers' connections only while no other one has work. One that
	// gets work meanwhile shares the requests' connection. Your own queries and transactions are not counted.
	//
	// If you set Workers, Run and Process may use that many connections, even if none is then left free. If Workers
	// equals the pool's size, a handler that needs a second connection can block until its timeout.
	//
	// Workers does not limit the number of concurrent calls of Process. A handler that calls Process must pass its
	// own context. That call takes the free connection, so the inner handler must use only its transaction. If the
	// server rejects further connections, the consumer works with those that it has.
	//
	// A value that is negative, above the pool size or above 1000 is an error.
	Workers int

	// WorkersPerTenant is how many workers of one Run may have messages of one tenant, so that a tenant whose
	// handlers hang leaves workers to the others.
	//
	// Default: no limit.
	//
	// It only reorders the messages that Run has received: when one tenant's backlog fills MaxInFlight, other tenants
	// wait at the broker. The same is true of parked messages, of which Run may hold only a few. With a limit, a batch
	// has one tenant. It does not apply to Process, or to the empty tenant. A negative value, or one without Tenant, is
	// an error.
	WorkersPerTenant int

	// RateLimit is how many messages a second this Consumer passes to its handler, in all its calls of Run and
	// Process.
	//
	// Default: no limit.
	//
	// Each process has its own limit. Every attempt counts, but duplicates do not. Messages wait outside their
	// transactions, and are spaced evenly, with only small bursts. A value that is negative, below one a day or above
	// a billion is an error.
	RateLimit float64

	// CircuitBreaker pauses the consumer, as for an Outage, when ten different messages fail their first attempt and none
	// succeeds meanwhile. During the pause, single messages run as probes.
	//
	// Default: false.
	//
	// Until a probe succeeds, failures use no attempts. Errors marked by Permanent or Postpone do not count, and neither
	// does Skip. Each process has its own breaker. While the breaker of another process is open, one failure is enough to
	// trip it. The messages themselves may have caused the failures, so the first probes follow each other quickly. An
	// operator's resume closes the breaker for a minute.
	//
	// Probes slow down in a long outage, and a webhook's stored events then wait behind them until an operator resumes
	// the consumer.
	CircuitBreaker bool

	// BatchSize is the maximum number of messages in one transaction.
	//
	// Default: 1, but 50 for NewBulk and on SQLite.
	//
	// With 1, each handler run has its own transaction. If it is unset, duplicates are still looked up together.
	// Negative means 1. Above 1000 is an error. Above about 60, the savepoints slow down other PostgreSQL
	// sessions.
	//
	// The messages of a batch share now(), the transaction id and snapshot, local settings, temporary tables,
	// locks, deferred constraints and notifications. Use batches if commits limit the rate and the handler is fast
	// and depends on none of these. inboxtest.CompareBatched tests all but locks. A failed message rolls back
	// alone. If a whole batch fails, its messages run one by one without using an attempt. A batch ends after a
	// handler that sends SET or set_config.
	//
	// Only the first message of a batch waits long for locks. If a statement of a later message takes much longer
	// than the handler usually does, that message rolls back and starts the next transaction, without using an
	// attempt. If COMMIT has to wait for a lock or for slow deferred triggers, the messages run one by one. Run lowers
	// the size, down to 1, while this is frequent or the handler is slow, and raises it again slowly. It never waits
	// for a batch to fill.
	BatchSize int

	// BatchTime is the time after which a batch starts no further handler. It does not interrupt a running one.
	//
	// Default: 200 ms.
	//
	// Negative means no limit, and a slow handler then does not lower the batch size. Less than 1 ms is an error.
	BatchTime time.Duration

	// HandlerTimeout limits one handler run.
	//
	// Default: 30 s.
	//
	// When it expires, the handler's context is canceled and the attempt fails, unless the database is unresponsive at
	// that moment. If the handler still does not return, the consumer closes its connection and continues without
	// it. Negative means no limit. Less than 1 ms or more than 20 days is an error.
	HandlerTimeout time.Duration

	// LockTimeout limits the wait for a key that another transaction holds. Run then retries the message later
	// without using an attempt.
	//
	// Default: 5 s.
	//
	// Most of Run's claims wait for a shorter time and are then retried, so that other lanes are not delayed. Run reports
	// a failure only once a message has waited for LockTimeout in all. Less than 1 ms, including negative, or more than
	// 20 days is an error.
	LockTimeout time.Duration

	// ShutdownTimeout is how long running handlers may continue after Run's context is canceled. Run then cancels their
	// contexts and rolls back their work.
	//
	// Default: 20 s.
	//
	// Negative means no grace period. Less than 1 ms is an error.
	//
	// The rest of the shutdown takes milliseconds if the servers respond. Otherwise Run waits up to 30 s for a
	// COMMIT in progress. It waits up to AckTimeout each for the last acks, the nacks, the release of parked
	// messages and the source's Close. It waits up to 5 s each to record the last duplicates and the stop. Killing
	// the process earlier loses no message.
	ShutdownTimeout time.Duration

	// AckTimeout limits each of these: the acks of one batch, the release of unprocessed messages at shutdown, the
	// source's Close, and a call of Parking.CopyDead.
	//
	// Default: 10 s.
	//
	// Run sends acks even while it stops. Less than 1 ms, including negative, is an error.
	AckTimeout time.Duration

	// MaxInFlight is the maximum number of deliveries that Run holds, waiting or running.
	//
	// Default: 2 x Workers x BatchSize, which keeps batches full, but at least 1000.
	//
	// Deliveries that queue behind a failed or slow message count, so one lane can fill the limit and stall the others.
	// Run holds a few parked messages on top of the limit. Further parked messages can use up to half of the free
	// capacity. Negative means no limit.
	//
	// If it is zero and processes compete for the messages, as on SQS and RabbitMQ, Run takes only the messages that
	// it can start soon. Setting a value turns that off, except for a job.
	MaxInFlight int

	// MaxInFlightBytes limits the total broker.Message.Size of those deliveries.
	//
	// Default: 64 MiB.
	//
	// One receive from the source can exceed it if messages suddenly get much larger. Negative means no limit.
	MaxInFlightBytes int64

	// Retry sets the number of attempts and the delays between them.
	Retry Retry

	// Parking sets where failed messages wait and what happens to their lanes.
	Parking Parking

	// OnConflict sets what happens to a message whose key is stored with another fingerprint.
	//
	// Default: ConflictDeadLetter.
	OnConflict ConflictPolicy

	// OnOutsideWindow sets what happens to a message whose key may have been purged (see Entry.Behind).
	//
	// Default: OutsideWindowDeadLetter.
	//
	// It never applies to a message with neither a position nor an event time.
	//
	// A parked message is checked again only if a duplicate of it may have run, as with ReasonInvalidKey and some
	// conflicts. If it is behind the horizon, a retry only changes its reason to ReasonOutsideWindow, also under
	// OutsideWindowSkip, and a second retry runs it. OutsideWindowProcess runs it at once.
	// Its handler may then see the header ackafter-behind-horizon or ackafter-may-have-run.
	//
	// A new message can be mistaken for an old one in these cases:
	//
	//   - It is older than purged messages, because it stayed unacked for longer than the window or its producer's clock
	//     is behind.
	//   - It is old, and is the first message of a partition that the consumer starts to read late.
	//   - Its source was re-created, and the message has no time, or has a broker's timestamp from more than half a
	//     window before the last purge.
	OnOutsideWindow OutsideWindowPolicy

	// OnLostCommits sets what happens if the database loses commits whose messages were acked.
	//
	// Default: LostCommitsRewind, but LostCommitsReport for a pipeline, whose steps would run again.
	OnLostCommits LostCommitsPolicy

	// Filter reports whether the consumer wants a message.
	//
	// Default: nil, which accepts every message.
	//
	// It runs before Tenant and the key function, so other events need no key. A rejected message is acked with
	// the outcome Filtered and nothing is stored, so it runs if it comes again after you have corrected the
	// filter. Routes.Filter makes one for a Router.
	//
	// An error or a panic makes the message a dead letter (ErrFilter, ReasonInvalidKey). If a dead letter without
	// a key is retried and then rejected, the consumer discards it. Parked messages with a key are not filtered
	// again. For a temporary error, return Outage.
	Filter func(m *broker.Message) (bool, error)

	// Fingerprint returns the value that distinguishes a duplicate from a conflict.
	//
	// Default: the SHA-256 of the raw body.
	//
	// With the default, Stripe webhooks that differ only in pending_webhooks count as equal, and
	// webhook.Sender.Fingerprint applies. Set it if timestamps, nonces, framing or compression differ between
	// duplicates. Package fingerprint has implementations that also name the differing fields in a ConflictError.
	//
	// The function must be deterministic. A result of more than 256 bytes is stored as its SHA-256. An error makes
	// the message a dead letter.
	//
	// Filter, Fingerprint, Tenant, EventTime and the key function must not block. Each Run calls them from one
	// goroutine, but other calls of Run and Process may call them concurrently.
	Fingerprint func(m *broker.Message) ([]byte, error)

	// Tenant returns the tenant of a message. Equal keys of different tenants are different keys.
	//
	// Default: no tenants.
	//
	// An error makes the message a dead letter.
	Tenant func(m *broker.Message) (string, error)

	// EventTime returns when the event happened, which must be the same for all its duplicates. The inbox uses it
	// to recognize a message whose key was purged.
	//
	// Default: the broker's timestamp, or webhook.Event.Time for a webhook.
	//
	// Package eventtime reads it from the body or a header. An error makes the message a dead letter. A
	// placeholder, such as the zero time, the Unix epoch or 9999-12-31, counts as no time.
	//
	// A broker's timestamp changes when an event is published again. Such a duplicate of a purged key runs again if it
	// arrives from another source, or above every purged position. So does a duplicate that a tool other than "ackafter
	// replay" has copied to a known partition whose own horizon is older. Duplicates of purged keys also run again if you
	// change EventTime to a field with later times.
	EventTime func(m *broker.Message) (time.Time, error)

	// Retention is the window: how long the inbox keeps a key after its message was handled. Within the window, every
	// duplicate is recognized.
	//
	// Run keeps a key for longer while its duplicate may wait at the broker: during a stop, a pause or a backlog. It
	// cannot do so for a source that no process reads while the consumer keeps reading another one. If a source reports
	// no lag, Run does not extend the window for a backlog of more than a window of work, or for a stall without an
	// error.
	//
	// Default: 7 days (DefaultRetention); 24 hours is usual for payments.
	//
	// After the window the key counts as new, subject to OnOutsideWindow. A change applies only to new keys.
	// Negative means forever. Less than a second is an error.
	Retention time.Duration

	// Purge sets how expired keys are deleted.
	Purge Purge

	// RecordReplays is how often Run saves the counts of duplicates that "ackafter show" prints.
	//
	// Default: 5 s.
	//
	// Run saves them in the background, so a killed process loses the latest counts. Duplicates in Process are not
	// counted. If very many different keys have duplicates in one interval, the counts are lower bounds.
	//
	// Negative turns it off. Less than 10 ms is an error.
	RecordReplays time.Duration

	// Worker names this process in the inbox tables and in logs.
	//
	// Default: the host name and the process id.
	//
	// A name that is over 200 bytes, is not UTF-8 or contains NUL is an error.
	Worker string

	// PreviousKey is the key function of your program's old release. Set it while you change the key function.
	//
	// Default: none.
	//
	// The consumer then claims both keys of a message in one transaction, so that both releases can run and start, and a
	// handled message stays handled. A message that conflicts under its previous key runs if an operator retries it. A
	// message that PreviousKey rejects has only its new key.
	//
	// Keep it until the keys of the old release are purged, and then set ReplacesKey instead; see
	// docs/changing-the-key.md. Its definition must differ from that of the key function. Pipelines reject it.
	//
	// Either release runs the other's parked messages in their order. Both return stored results, but the old release
	// gets none for a message that the new one had parked. "ackafter replay plan" uses both keys if the newest instance
	// reports them, and otherwise the old key. Stop the old release before "ackafter forget --undo", and pass the key of
	// the release that has handled the message. If a corrected message becomes a dead letter again, publish the
	// corrected body and discard the dead letter.
	//
	// These limits apply while the old release runs, or after a rollback:
	//
	//   - If two events have the same previous key and fingerprint, and the old release handles one, both releases treat
	//     the other as a duplicate.
	//   - If two deliveries of one event have different previous keys, the event runs twice, unless the new release gets
	//     both.
	//   - If the new release has made a message a dead letter, the old release reports a repaired copy as a duplicate or
	//     a conflict, and ConflictSkip drops it. So look for a dead letter of the same event before you discard a
	//     conflict.
	//   - A parked message whose new key exceeds 512 bytes has no row under its previous key, and carries the header
	//     ackafter-no-marker. Stop the old release before you discard or erase it, or its duplicate can run. It becomes
	//     a dead letter if the old release takes it, or if it stays parked for longer than the window.
	//   - Events with the same previous key share one row under that key, which expires with the first event. After
	//     that, the old release would run the later events again, including any that an operator has discarded.
	PreviousKey keyfunc.Func

	// ReplacesKey completes a change of the key function.
	//
	// Default: none.
	//
	// Set it to the stored definition, which *KeyDefinitionError names. Without it, a consumer whose definition
	// has changed fails at startup with that error. With it, a message that was handled only under the stored
	// definition counts as new, and the old release can no longer start. So use PreviousKey first. ReplacesKey has
	// no effect while PreviousKey is set.
	ReplacesKey string

	// Logger receives one line per outcome, and lines for events such as retries and pauses. Keys are logged, but
	// bodies are not.
	//
	// Default: slog.Default().
	Logger *slog.Logger

	// AcceptFindings lists codes of findings, such as "fsync", that are reported with the severity info.
	// It also lets the consumer start with a setting that it would reject, such as "sync_binlog".
	//
	// Default: none.
	//
	// An unknown code has no effect.
	AcceptFindings []string

	// Hooks observe the consumer; see Hook.
	//
	// Default: none.
	//
	// A value that implements no hook interface is an error.
	Hooks []Hook

	// Changes declares deliberate differences from what earlier starts have stored under the consumer's name, such as a
	// new Kafka group.
	//
	// Default: none.
	//
	// An ErrRegistration says when it is needed, and what to set.
	Changes Changes
}

// ConflictPolicy sets what happens to a message whose key is stored with another fingerprint.
// The first write always stands.
type ConflictPolicy int

// The values of ConflictPolicy.
const (
	// ConflictDeadLetter stores the message as a dead letter.
	ConflictDeadLetter ConflictPolicy = iota
	// ConflictSkip acks the message. It is still logged and counted as a conflict.
	ConflictSkip
	// ConflictFail leaves the message unacked and ends Run with an error that wraps
	// ErrConflict.
	ConflictFail
)

// OutsideWindowPolicy sets what happens to a message behind the horizon, whose key may have
// been purged.
type OutsideWindowPolicy int

// The values of OutsideWindowPolicy.
const (
	// OutsideWindowDeadLetter stores the message as a dead letter. It runs if an operator
	// retries it.
	OutsideWindowDeadLetter OutsideWindowPolicy = iota
	// OutsideWindowProcess runs the message as a new one, and sets OutcomeEvent.Behind.
	OutsideWindowProcess
	// OutsideWindowSkip acks the message. It is still logged and counted.
	OutsideWindowSkip
)

// LostCommitsPolicy says what a consumer does if its database loses commits, as in a failover to an asynchronous
// standby or a restore. The zero value selects the default, see Config.OnLostCommits.
//
// docs/recovery.md lists the common cases in which a loss goes unreported. These are the rarer ones:
//
//   - With LostCommitsReport on Kafka, a new process can miss a loss of the last two seconds or so. After a crash, it
//     can miss any loss in a partition that handled over 8,000 records a second.
//   - A process without Run or RunParked gets no further request, or is behind a connection pooler.
//   - A partition's last offset in Kafka was committed without checkpoints, has expired, or was deleted with its
//     group.
//
// Behind a pooler, Kafka consumers lose nothing, but later messages can overtake the lost ones for about a second.
// After a failover, the retry of a failed message can be delayed by up to Parking.Lease. Processes that ran during a
// backup count as crashed after its restore, which needs no action.
type LostCommitsPolicy int

// The policies.
const (
	// LostCommitsRewind makes the sources of the packages kafka and kafkafranz read the lost messages again, so their
	// handlers' external effects happen again. For other sources it is like LostCommitsReport.
	LostCommitsRewind LostCommitsPolicy = iota + 1
	// LostCommitsReport only reports the loss: in the log, in Health.Losses and in the database.
	LostCommitsReport
	// LostCommitsIgnore stores no checkpoints. So the consumer notices neither a loss, nor that a consumer with another
	// database reads in its Kafka group.
	LostCommitsIgnore
)

// Changes declares deliberate differences from what earlier starts have stored under a consumer's name. An undeclared
// difference makes the start fail with ErrRegistration. The zero value declares none. A name in its lists may end in *,
// which matches any suffix. Its fields are:
//
//   - Beside lists other names that handle the same topics or routes. Without it, a new name that reads what another has
//     handled counts as renamed.
//   - Adds lists groups, queues and webhook endpoints that the name has not used before. The earlier ones stay valid.
//   - Modules lists the main modules of other programs that may run this name at the same time, such as the former path of
//     a renamed module. Without it, a live process of another module counts as another service. A middleware ignores it.
//   - Keys accepts that keys get or lose their tenant, or that a webhook's event id changes. A duplicate of a message from before the change then runs again.
//     Remove it after the deploy. The earlier form can start for one more Retention, and its duplicates run again too.
//
// Topics may change without an entry, and the start of another process never stops a running one. A new group, queue or
// endpoint needs no entry while the process also uses the stored ones. If two consumers of one database use equal queue
// names on two RabbitMQ clusters, the clusters need different names. A new webhook also rejects an event that an older
// one has handled before it started. An idempotent endpoint that rejects a route stays ready if it has accepted
// another.
type Changes = registration.Changes
