package kafkashare

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/internal/testutil/kafkatest"
	"github.com/ackafter/ackafter/recipes/internal/feedtest"
)

func TestProcessesShareOnePartition(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	r.start()
	r.start()
	feedtest.Until(t, "three processes have worked", func() bool {
		if r.sent-r.count("select count(*) from effects") < 50 {
			r.send(50, 100*time.Millisecond)
		}
		return r.count("select count(distinct pid) from effects") == 3
	})
	r.requireOneEffectEach()
}

func TestKillsAndRestartsLoseNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.send(300, 100*time.Millisecond)
	for range 3 {
		killed := r.start()
		r.awaitRows(killed, "effects", 10)
		feedtest.Must(t, killed.Process.Kill())
		stopped := r.start()
		r.awaitRows(stopped, "effects", 10)
		r.stop(stopped)
	}
	r.start()
	r.requireOneEffectEach()
}

// The recipe renews the lock, so the idle process does not get the record.
func TestHandlerOutlastsTheLock(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.start()
	r.start()
	r.send(1, lockDuration+10*time.Second)
	r.requireOneEffectEach()
	r.send(20, 0)
	r.requireOneEffectEach()
	if n := r.count("select count(*) from deliveries"); n != r.sent {
		t.Errorf("%d records were delivered %d times", r.sent, n)
	}
}

// Each restart costs the held records a delivery. Six are more than the default limit allows, but not the README's.
func TestRestartsDuringAnOutage(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.exec("insert into outage values (true)")
	r.send(300, 0)
	for range 6 {
		process := r.start()
		r.awaitRows(process, "deliveries", 1)
		r.stop(process)
	}
	r.exec("delete from outage")
	r.start()
	r.requireOneEffectEach()
}

// Crashes that use up the delivery limit move the held records to the README's dead letter topic.
func TestDeadLetterTopicKeepsDroppedRecords(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	deadLetters := "dlq." + r.Topic
	kafkatest.CreateTopic(t, r.Brokers, deadLetters, 1, map[string]string{"errors.deadletterqueue.group.enable": "true"})
	r.configure("errors.deadletterqueue.topic.name", deadLetters)
	r.configure("errors.deadletterqueue.copy.record.enable", "true")
	r.configure("share.delivery.count.limit", "2")
	r.send(1, time.Minute)
	for range 2 {
		process := r.start()
		r.awaitRows(process, "deliveries", 1)
		feedtest.Must(t, process.Process.Kill())
	}
	reader, err := kgo.NewClient(kgo.SeedBrokers(r.Brokers...), kgo.ConsumeTopics(deadLetters))
	feedtest.Must(t, err)
	defer reader.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	fetches := reader.PollFetches(ctx)
	feedtest.Must(t, fetches.Err())
	if got := string(fetches.Records()[0].Value); got != `{"ID":0,"Work":60000000000}` {
		t.Errorf("the dead letter is %q", got)
	}
}
