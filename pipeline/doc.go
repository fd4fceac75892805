// Package pipeline runs a handler as a series of recorded steps under one message key. Use
// it when the handler calls other services, which a transaction cannot roll back. After a
// crash or an error, the next attempt skips the completed steps. docs/pipelines.md is the
// guide.
//
//	checkout := func(ctx context.Context, run *pipeline.Run[*sql.Tx], m *inbox.Message) error {
//		_, err := run.Tx(ctx, "reserve", func(ctx context.Context, tx *sql.Tx, step pipeline.Step) (struct{}, error) {
//			_, err := tx.ExecContext(ctx, "insert into reservations values ($1, $2)", step.Key, m.MessageKey)
//			return struct{}{}, err
//		})
//		if err != nil {
//			return err
//		}
//		_, err = run.Call(ctx, "charge", func(ctx context.Context, step pipeline.Step) (string, error) {
//			return charge(ctx, step.Key, step.Request)
//		}, &pipeline.CallOptions[string]{
//			Request:   m.Body,
//			Reconcile: findCharge, // asks the gateway for step.Key
//			InFlight:  2 * time.Minute,
//		})
//		return err
//	}
//	app.Pipeline("checkout", openOrders, keyfunc.JSON("orderId"), checkout, nil)
//
// A handler is ordinary sequential Go. Without an ackafter.App, [New] turns it into a consumer.
// [Do] runs it in an HTTP request with an Idempotency-Key. Each step has a name and one of three kinds:
//
//   - [Run.Tx] writes to the database. Its writes, result and record commit in one transaction,
//     so it happens exactly once.
//   - [Run.Call] calls another service. The pipeline commits a record before the call and
//     another after it. If the outcome is unknown, the next attempt repeats the call with
//     the same key and bytes ([CallOptions].Keyed) or asks the service first
//     ([CallOptions].Reconcile). By default it stops for an operator ([Resolve]), because a
//     repeat may be unsafe.
//   - [Run.Once] happens at most once.
//
// # Determinism
//
// Every attempt runs the handler from the start, and a completed step returns its stored result. So
// the handler must branch only on the message and on step results.
//
// The recorded step names act as the handler's version, so there is no version number to
// forget. The pipeline does not start a new step while a recorded one has not been
// called, because a renamed step would run twice. [Config.Retired] lists steps that were
// removed on purpose.
//
// A run is the progress of one key through its steps, over all attempts; a [Run] value stands for
// one attempt. A run is neither finished nor undone while the handler has not reached one of its
// recorded calls, or while a call's outcome is unknown. The guide lists all states of a run.
//
// # Leases
//
// A run leases its message's key, so two processes never work on it at once. Each
// transaction of the run first locks the key's row under the lease's token. A process that
// has lost the lease can therefore commit nothing, and no takeover happens during a
// transaction.
//
// The consumer acks the message only when the run has finished or is parked. The broker or
// the parked table therefore always brings back an unfinished run, and no sweeper is
// needed.
//
// The inbox keeps the steps of a finished run as long as its key. It keeps those of an
// unfinished run for one day more than the longer of inbox.Config.Retention and
// inbox.Parking.DeadRetention, or 30 days without it, and while its dead letter waits.
// "ackafter forget" removes stored requests and results. A key that has made external calls cannot
// run again for 90 days after its expiry, see inbox.ErrKeyExpired.
package pipeline
