package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/internal/replay"
	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
	"github.com/ackafter/ackafter/kafka"
)

func TestReplayOfFramedRecords(t *testing.T) {
	t.Parallel()
	const framed = "\x00\x00\x00\x00\xc8" + `{"id":"done"}`
	const flag = "--kafka-framing=confluent"
	term := replayTerminal(t)
	cluster := kafkatest.StartFake(t, "-partitions", "1", "orders", "copies")
	term.env = map[string]string{replay.EnvironmentBrokers: cluster.Brokers[0]}
	kafkatest.Produce(t, cluster.Brokers, "orders", kafkago.Message{Value: []byte(framed)})
	dump := replayFile(t, `{"topic":"orders","partition":0,"offset":0,"payload":"\u0000\u0000\u0000\u0000`+"\xc8"+`{\"id\":\"done\"}"}`)
	stripped := "file:" + filepath.Join(t.TempDir(), "stripped.jsonl")
	term.must("replay", "run", "kafka:orders", "--to", stripped, flag)

	term.run("replay", "plan", "kafka:orders", "--consumer=billing", "--where=unwrap(confluent|json:id)=done").rows(t, "bad_key 1", "pass --kafka-framing")
	term.run("replay", "run", stripped, "--to=kafka:copies", "--dry-run").rows(t, "Pass --kafka-framing")
	term.run("replay", "plan", dump, "--consumer=billing", "--kafka-framing=avro").expect(t, exitUsage, "confluent-protobuf")
	for _, source := range []string{"kafka:orders", dump, stripped} {
		o := term.run("replay", "plan", source, "--consumer=billing", flag)
		o.rows(t, "replay 1 already")
		o.lacks(t, "--kafka-framing")
		term.must("replay", "run", source, "--to=kafka:copies", "--where=json:id=done", flag)
	}
	for _, m := range readCopies(t, cluster) {
		if _, hasID := m.Headers.Get(kafka.HeaderSchemaID); string(m.Body) != framed || hasID {
			t.Errorf("copy %s", spelled(m))
		}
	}
	moveGroup(t, cluster.Brokers, "orders", 1)
	term.run("replay", "rewind", "kafka:orders/0", "--group=billing", "--to-offset=0", "--dry-run", flag).rows(t, "replay 1 already")
}

// moveGroup sets the offset of the group billing in partition 0.
func moveGroup(t *testing.T, addresses []string, topic string, offset int64) {
	t.Helper()
	group, err := kafka.OpenGroup(t.Context(), addresses, "billing", topic, nil)
	stopOn(t, err)
	defer group.Close()
	stopOn(t, group.Move(t.Context(), map[int32]int64{0: offset}))
}

const snsNotification = `{"Type":"Notification","MessageId":"s1","TopicArn":"arn:aws:sns:r:1:t","Message":"{\"id\":\"done\"}","Signature":"x",` +
	`"MessageAttributes":{"a":{"Type":"String","Value":"1"},"c":{"Type":"Binary","Value":"/w=="}}}`

func TestReplayOfSNSNotifications(t *testing.T) {
	t.Parallel()
	term := replayTerminal(t)
	plan := []string{"replay", "plan", replayFile(t, sqsResponse(sqsReceived(snsNotification))), "--consumer=billing"}
	term.run(plan...).rows(t, "bad_key 1", "pass --sqs-unwrap-sns")
	term.run(append(plan, "--sqs-unwrap-sns", "--where=header:a=1")...).rows(t, "replay 1 already")
}

func TestReplayPlanUnwrapsAQueue(t *testing.T) {
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ACCESS_KEY_ID", "x")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "x")
	waiting := make(chan string, 1)
	waiting <- `{"MessageId":"m1","ReceiptHandle":"r","Body":` + fmt.Sprintf("%q}", snsNotification)
	close(waiting)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close")
		if r.Header.Get("X-Amz-Target") == "AmazonSQS.ReceiveMessage" {
			_, _ = fmt.Fprint(w, sqsResponse(<-waiting))
			return
		}
		_, _ = fmt.Fprintf(w, `{"QueueUrl":"http://%s/1/q","Attributes":{"VisibilityTimeout":"30"},"Successful":[{"Id":"0"}]}`, r.Host)
	}))
	defer server.Close()
	replayTerminal(t).run("replay", "plan", "sqs:q", "--consumer=billing", "--sqs-region=test", "--sqs-endpoint", server.URL,
		"--sqs-unwrap-sns", "--where=json:id=done", "--limit=1").rows(t, "replay 1 already", "matched 1 of 1")
}
