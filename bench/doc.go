// Bench compares ackafter with a hand-written loop, with watermill, and with the
// same SQL without any framework. All these contestants share one Kafka and one
// durable PostgreSQL, and get the same messages and the same work. One run measures
// each several times, alternating between them. The ratios matter, not the absolute
// rates.
//
//	go -C bench run .
//	go -C bench run . -events 200000 -o bench.json
//	go -C bench run . restart -time 15s
//	go -C bench run . outbox
//	go -C bench run . dashboard
//
// The servers are those that ACKAFTER_TEST_POSTGRES_DURABLE and
// ACKAFTER_TEST_KAFKA name, else those of integration_test/services. See
// README.md.
package main
