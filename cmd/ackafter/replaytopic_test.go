package main

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"testing"

	kafkago "github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"

	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
)

// openTransaction writes a record to partition 0 in a transaction, and returns the function that commits it.
func openTransaction(t *testing.T, addresses []string, topic string) (commit func()) {
	t.Helper()
	transport := &kafkago.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	client := &kafkago.Client{Addr: kafkago.TCP(addresses...), Transport: transport}
	session, err := client.InitProducerID(t.Context(), &kafkago.InitProducerIDRequest{
		TransactionalID: topic, TransactionTimeoutMs: 600_000, ProducerID: -1, ProducerEpoch: -1,
	})
	stopOn(t, err)
	stopOn(t, session.Error)
	id := session.Producer.ProducerID
	epoch := session.Producer.ProducerEpoch
	_, err = client.AddPartitionsToTxn(t.Context(), &kafkago.AddPartitionsToTxnRequest{
		TransactionalID: topic, ProducerID: id, ProducerEpoch: epoch, Topics: map[string][]kafkago.AddPartitionToTxn{topic: {{Partition: 0}}},
	})
	stopOn(t, err)

	// kafka-go cannot name a batch's producer, so its header is patched.
	const sizeBytes, checksumAt, attributesAt, producerAt, epochAt, sequenceAt = 4, 17, 21, 43, 51, 53
	var encoded bytes.Buffer
	set := protocol.RecordSet{Version: 2, Attributes: protocol.Transactional, Records: protocol.NewRecordReader(protocol.Record{})}
	_, err = set.WriteTo(&encoded)
	stopOn(t, err)
	batch := encoded.Bytes()[sizeBytes:]
	binary.BigEndian.PutUint64(batch[producerAt:], uint64(id))
	binary.BigEndian.PutUint16(batch[epochAt:], uint16(epoch))
	binary.BigEndian.PutUint32(batch[sequenceAt:], 0)
	binary.BigEndian.PutUint32(batch[checksumAt:], crc32.Checksum(batch[attributesAt:], crc32.MakeTable(crc32.Castagnoli)))
	produced, err := client.RawProduce(t.Context(), &kafkago.RawProduceRequest{
		Topic: topic, RequiredAcks: kafkago.RequireAll, TransactionalID: topic, RawRecords: protocol.RawRecordSet{Reader: &encoded},
	})
	stopOn(t, err)
	stopOn(t, cmp.Or(produced.Error, produced.RecordErrors[0]))
	return func() {
		ended, err := client.EndTxn(t.Context(), &kafkago.EndTxnRequest{TransactionalID: topic, ProducerID: id, ProducerEpoch: epoch, Committed: true})
		stopOn(t, err)
		stopOn(t, ended.Error)
	}
}

func TestReplayReportsAnOpenTransaction(t *testing.T) {
	t.Parallel()
	term := replayTerminal(t)
	cluster := kafkatest.StartFake(t, "-partitions", "1", "orders")
	brokers := "--brokers=" + cluster.Brokers[0]
	records := slices.Repeat([]kafkago.Message{{Value: []byte(`{"id":"done"}`)}}, 89)
	kafkatest.Produce(t, cluster.Brokers, "orders", records[:10]...)
	commit := openTransaction(t, cluster.Brokers, "orders")
	kafkatest.Produce(t, cluster.Brokers, "orders", records...)
	moveGroup(t, cluster.Brokers, "orders", 100)

	for _, command := range [][]string{
		{"replay", "plan", "kafka:orders", "--consumer=billing", brokers},
		{"replay", "run", "kafka:orders", "--to=kafka:orders", "--dry-run", brokers},
		{"replay", "rewind", "kafka:orders", "--group=billing", "--to-offset=0=0", "--dry-run", brokers},
	} {
		term.run(command...).rows(t, "10 messages", "orders/0: offsets 10 to 99 could not be read yet")
		term.run(append(command, "--json")...).rows(t, `"complete": false`, `"unread": [ { "partition": 0, "from": 10, "to": 100 } ]`)
	}
	_, o := saveRange(t, "kafka:orders", brokers, "--to-offset=0=10", "--json")
	o.rows(t, `"complete": true`)
	_, o = saveRange(t, "kafka:orders", brokers, "--from-offset=0=50", "--to-offset=0=60")
	o.expect(t, exitNotFound, "offsets 50 to 59", "--from-offset 0=50 --to-offset 0=60")
	_, o = saveRange(t, "kafka:orders", brokers)
	o.rows(t, "saved 10 messages", "--from-offset 0=10 --to-offset 0=100")
	commit()
	_, o = saveRange(t, "kafka:orders", brokers, "--from-offset=0=10", "--to-offset=0=100", "--json")
	o.rows(t, `"messages": 90`, `"complete": true`)
}
