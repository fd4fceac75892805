package main

import (
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
)

func TestReplayToAFile(t *testing.T) {
	t.Parallel()
	term := &terminal{t: t}
	path := filepath.Join(t.TempDir(), "saved.jsonl")
	run := []string{"replay", "run", "file:" + ordersFile(t), "--to", "file:" + path}
	// Neither of the first two leaves a file.
	term.run(append(run, "--dry-run")...).expect(t, exitOK, "would be saved: 6 messages")
	term.run(append(run, "--where=json:id=x")...).expect(t, exitNotFound)
	term.run(run...).expect(t, exitOK, "saved 6 messages")
	term.run(append(run, "--limit=1")...).expect(t, exitFailure, "never overwritten")
	term.run(append(run, "--dry-run")...).expect(t, exitFailure, "never overwritten")
	info, err := os.Stat(path)
	stopOn(t, err)
	if runtime.GOOS != "windows" && info.Mode().Perm() != 0o600 {
		t.Errorf("mode %v", info.Mode())
	}
	const want = `orders/0/1 kafka:orders/0@1 2026-03-09T08:00:01Z "k" "{\"id\":\"done\"}" h="\xff"`
	if saved, _ := saveRange(t, "file:"+path); len(saved) != 6 || spelled(saved[0]) != want {
		t.Errorf("saved %+v", saved)
	}
	_, o := saveRange(t, replayFile(t, strings.Replace(rabbitGet, "1767225600", "1767225600000", 1)))
	o.expect(t, exitOK, "saved 1 message", "milliseconds")
}

func TestReplayKeepsThePartitionsOfLibrdkafka(t *testing.T) {
	t.Parallel()
	term := &terminal{t: t}
	cluster := kafkatest.StartFake(t, "-partitions", "6", "copies")
	var records []kafkago.Message
	for i := range 60 {
		key := fmt.Append(nil, "order-", i)
		records = append(records, kafkago.Message{Partition: int(crc32.ChecksumIEEE(key) % 6), Key: key, Value: key})
	}
	kafkatest.Produce(t, cluster.Brokers, "copies", records...)
	brokers := "--brokers=" + cluster.Brokers[0]
	run := func(source string, flags ...string) output {
		return term.run(append([]string{"replay", "run", source, "--to", "kafka:copies", brokers}, flags...)...)
	}
	run("kafka:copies", "--dry-run").expect(t, exitOK, "keys move", "of 60 keyed messages", "--kafka-partitioner crc32")
	run("file:"+ordersFile(t), "--dry-run", "--json").expect(t, exitOK, "of 60 sampled records", "--kafka-partitioner crc32")
	for _, partitioner := range []string{"crc32", "original"} {
		run("kafka:copies", "--kafka-partitioner", partitioner).lacks(t, "WARNING")
	}
	inPartition := func(id string) string {
		return strings.Replace(kcatRecord, `"partition":1`, `"partition":`+id, 1) + "\n"
	}
	term.stdin = strings.NewReader(inPartition("1") + inPartition("5") + inPartition("1"))
	run("-", "--kafka-partitioner=original").expect(t, exitOK, "published 3")
	run(replayFile(t, inPartition("1")+inPartition("6")), "--kafka-partitioner=original").expect(t, exitFailure, "line 2", "no partition 6")
	run(replayFile(t, "{}"), "--plain-bodies", "--kafka-partitioner=original").expect(t, exitFailure, "not a Kafka partition")
	run("kafka:copies", "--kafka-partitioner=md5").expect(t, exitUsage, `"crc32"`)

	all := readCopies(t, cluster)
	if len(all) != 4*60+3 {
		t.Errorf("the topic has %d records", len(all))
	}
	for _, m := range all {
		if from, isCopy := m.Headers.Get(inbox.HeaderSource); isCopy && filepath.Base(string(from)) != filepath.Base(m.Source) {
			t.Errorf("key %s has moved from %s to %s", m.Key, from, m.Source)
		}
	}
}
