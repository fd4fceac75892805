// Package ackafter makes the database writes of a handler happen exactly once, however often Kafka, RabbitMQ, SQS, a
// webhook sender or an HTTP client delivers the same message.
//
// It derives a key from each message, and inserts that key in the same transaction as the handler's writes. It acks or
// responds only after the commit. A duplicate finds the key, and the handler does not run.
//
// An [App] connects the parts of a service, and runs them:
//
//	app, err := ackafter.New(store, nil)
//	if err != nil {
//		return err
//	}
//	s := shop{receipts: app.Destination("receipts", openReceipts)}
//	app.Consume("ledger", openOrders, keyfunc.JSON("eventId"), inbox.JSON(s.book), nil)
//	api.Handle("/webhooks/stripe", app.Webhook("stripe", stripe, s.onStripe, nil))
//	api.Handle("POST /payments", app.Idempotent("api", customerOf, s.pay, nil))
//	admin.Handle("/", app.Admin(stdlib.OpenDBFromPool(pool), ackafter.LocalUser, nil))
//
// [App.Run] then reports any configuration errors of those calls, starts all parts, and stops them when its context is
// canceled. You own the pool and the HTTP servers. Metrics and spans go to OpenTelemetry's global providers.
// docs/service.md explains each line.
//
// # Packages
//
// A service uses these packages, in this order:
//
//   - [github.com/ackafter/ackafter/inbox/inboxpgx] is the store for pgx, and
//     [github.com/ackafter/ackafter/inbox/inboxsql] the one for database/sql on PostgreSQL, MySQL or SQLite.
//   - [github.com/ackafter/ackafter/kafka], [github.com/ackafter/ackafter/rabbitmq] and
//     [github.com/ackafter/ackafter/sqs] open sources and publishers.
//   - [github.com/ackafter/ackafter/keyfunc] derives a message's key.
//   - [github.com/ackafter/ackafter/inbox] has the handler's types, the errors that control retries, and a consumer's settings.
//   - [github.com/ackafter/ackafter/webhook] verifies senders.
//   - [github.com/ackafter/ackafter/idempotency] has the settings of an idempotent endpoint, and a client that retries.
//   - [github.com/ackafter/ackafter/outbox] has the messages that a handler publishes.
//   - [github.com/ackafter/ackafter/pipeline] is for a handler that calls other services, such as a payment gateway.
//   - [github.com/ackafter/ackafter/inbox/inboxtest] and [github.com/ackafter/ackafter/broker/memory] test handlers.
//   - [github.com/ackafter/ackafter/apptest] tests a whole App, with its timers and retries.
//
// Each of those packages also works without an App. Only [App.Job] and [App.Cron] need one.
package ackafter
