// Package wallet is a service that books deposits from Kafka.
package wallet

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/IBM/sarama"
)

// Run books deposits until ctx ends.
func Run(ctx context.Context, accounts *Accounts, brokers []string, groupID string, topics []string, config *sarama.Config) error {
	group, err := sarama.NewConsumerGroup(brokers, groupID, config)
	if err != nil {
		return err
	}
	for err == nil && ctx.Err() == nil {
		err = group.Consume(ctx, topics, member{accounts})
	}
	return errors.Join(err, group.Close())
}

type member struct{ accounts *Accounts }

func (member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		var d Deposit
		if err := json.Unmarshal(record.Value, &d); err != nil {
			return err
		}
		if err := m.accounts.Deposit(session.Context(), d); err != nil {
			return err
		}
		session.MarkMessage(record, "")
	}
	return nil
}
