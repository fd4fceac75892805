package main

import (
	"fmt"
	"testing"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
)

// A real topic that is read again is a row a partition, and each of its keys is known to
// have come again.
func TestRealRewindIsShown(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	const n, partitions = 600, 3
	topic, brokers, addresses := realTopic(t, partitions)
	term := onSQLite(t)
	term.must("migrate", "up")
	term.exec("create table charges (id text)")
	db := term.open()
	t.Cleanup(func() { _ = db.Close() })
	store, err := inboxsql.New(db)
	if err != nil {
		t.Fatal(err)
	}
	var records []kafkago.Message
	for i := range n {
		records = append(records, kafkago.Message{Partition: i % partitions, Key: fmt.Append(nil, i%50), Value: fmt.Appendf(nil, `{"id":"order-%d"}`, i)})
	}
	kafkatest.Produce(t, addresses, topic, records...)
	for pass, outcome := range []inbox.Outcome{inbox.FirstAttempt, inbox.Replay, inbox.Replay} {
		if pass > 0 {
			term.run("replay", "rewind", "kafka:"+topic, "--group", topic, "--to-time", "1h", "--no-plan", "--yes", brokers).expect(t, exitOK, "moved back by 600 offsets")
		}
		source, err := kafka.Open(t.Context(), addresses, topic, []string{topic}, &kafka.Config{Logger: quiet()})
		if err != nil {
			t.Fatal(err)
		}
		if became := handleAll(t, store, source, n); became[outcome] != n {
			t.Errorf("pass %d: %v, want %d %s", pass, became, n, outcome)
		}
		if rows := term.count("select count(*) from inbox_rereads"); rows != pass*partitions {
			t.Errorf("%d parts were read again after pass %d, want %d", rows, pass, pass*partitions)
		}
	}
	for i := range n {
		row, err := store.Lookup(t.Context(), inbox.Key{Consumer: "billing", MessageKey: fmt.Sprint("order-", i)})
		if err != nil {
			t.Fatal(err)
		}
		if found, err := store.FindReplays(t.Context(), row); err != nil || found.Count != 2 || found.Position != row.Position {
			t.Errorf("order-%d: %+v, %v; want 2 replays from position %v", i, found, err, row.Position)
		}
	}
	term.run("show", "order-7").expect(t, exitOK, "replays", "2, last ", "from kafka:"+topic+"/1 at position 2")
}
