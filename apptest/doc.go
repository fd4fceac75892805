// Package apptest runs a whole ackafter.App in a test: on a real database, without brokers, and with a clock that the
// test moves.
//
//	_, store := apptest.SQLite(t, tables)
//	h := apptest.New(t, store, wire)
//	h.Deliver("orders", Order{ID: "A1"})
//	h.Advance(15 * time.Minute)
//
// [New] calls the service's own wiring, and replaces each source and publisher. [Harness.Deliver], [Harness.Post] and
// [Harness.Webhook] send something to the service, and [Harness.Advance] lets time pass. Each returns when nothing is left
// to do, so the test can then read its tables and [Harness.Published].
//
// The harness also checks what the test does not. It repeats each delivery whose key was stored, and fails the test if a
// handler runs again. At the end it fails the test for each dead letter and each pending retry that [Harness.DeadLetters]
// or [Harness.Retrying] has not returned. A handler's panic fails it in
// the same way, even if a retry has succeeded.
//
// [SQLite], [Postgres] and package apptestpgx give each test a database of its own. Import this package only in tests.
// docs/testing.md is the guide.
//
// # What differs from production
//
//   - Every retry is parked, and inbox.Outage postpones its message by 5 s instead of pausing the consumer.
//   - CircuitBreaker, RateLimit, Parking.CopyDead, Parking.DeadRetention and a webhook's RespondWithin are off.
//   - A delay ends only by Advance, however slow the machine is. But timeouts follow the real clock, and so does the wait
//     after a key function's Outage. A lease, a timed pause and a key's retention also get closer in real time, so
//     test them with a margin.
//   - Only the clock of ackafter.Now moves. At 18:00, a job that sets its next timer to time.Until(midnight) gets six hours
//     each time, and runs four times in a day of Advance.
//   - Each due time takes several transactions. So advance a job that repeats every minute by minutes, and not by a month.
//   - Advance lets a key expire even if a duplicate of it waits for a paused job. In production the key is kept for it.
//   - A job with AddOnly never runs, and the harness does not show it. Turn AddOnly off in the test.
//   - A webhook's handler never sees the values of the request's context, because it lacks them when a stored event runs.
//   - An error or a panic of inbox.AfterCommit only goes to the log.
//   - Your hooks and HTTP middleware see the harness's repetitions.
//   - On SQLite, a handler that writes through the pool instead of its transaction fails with "database is locked".
package apptest
