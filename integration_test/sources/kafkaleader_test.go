package sources_test

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/kafka"
)

// join opens a source of either kind for a new user, who may use the lab's group and read only its topic.
func (l *secureLab) join(kind kafkasource.Kind) (_ kafkasource.Source, user string) {
	l.Helper()
	const password = "secret"
	user = l.newUser(kafka.SASLScram256, password)
	l.allow(user, readTopic, readGroup)
	cfg := &kafka.Config{
		TLS: l.tls, SASL: &kafka.SASL{Mechanism: kafka.SASLScram256, Credentials: kafka.StaticCredentials(user, password)},
		Logger: testenv.Logger(l.T),
	}
	login := kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha256Mechanism())
	s, err := kind.Open(l.Context(), []string{l.server.Broker}, l.group, []string{l.topic}, cfg, kgo.DialTLSConfig(l.tls), login)
	if err != nil {
		l.Fatal(err)
	}
	l.Cleanup(func() { _ = s.Close(context.WithoutCancel(l.Context())) })
	return s, user
}

// receiveOne waits for a new record of the lab's topic.
func (l *secureLab) receiveOne(s kafkasource.Source) {
	l.Helper()
	l.produce(1)
	ctx, cancel := context.WithTimeout(l.Context(), time.Minute)
	defer cancel()
	ds, err := s.Receive(ctx, 1)
	if err != nil {
		l.Fatalf("receive: %v; health: %v", err, s.Health())
	}
	_ = ds[0].Ack(ctx) // A rebalance may have lost it.
}

func TestLeaderMayNotDescribeAnothersTopic(t *testing.T) {
	t.Parallel()
	kinds := []kafkasource.Kind{kafkasource.KafkaGo, kafkasource.Franz}
	for _, leaderKind := range kinds {
		for _, followerKind := range kinds {
			t.Run(string(leaderKind)+" leads "+string(followerKind), func(t *testing.T) {
				t.Parallel()
				orders := newSecureLab(t)
				refunds := newSecureLab(t)
				refunds.group = orders.group
				leader, leaderUser := orders.join(leaderKind)
				orders.receiveOne(leader)
				follower, _ := refunds.join(followerKind)
				kit.Eventually(t, time.Minute, "Health names the topic and the permission", func() bool {
					err := follower.Health()
					return err != nil && says(err, refunds.topic, "DESCRIBE")
				})
				orders.receiveOne(leader)

				refunds.allow(leaderUser, describeTopic)
				refunds.receiveOne(follower)
				kit.Eventually(t, time.Minute, "both are healthy", func() bool { return leader.Health() == nil && follower.Health() == nil })
			})
		}
	}
}
