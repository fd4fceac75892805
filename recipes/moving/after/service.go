// Package wallet is a service that books deposits from Kafka.
package wallet

import (
	"context"

	"github.com/IBM/sarama"
	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/keyfunc"
	recipe "github.com/ackafter/ackafter/recipes/sarama"
)

// Run books deposits until ctx ends.
func Run(ctx context.Context, accounts *Accounts, brokers []string, groupID string, topics []string, config *sarama.Config) error {
	consumer, err := NewConsumer(accounts)
	if err != nil {
		return err
	}
	return consumer.Run(ctx, broker.NewFedSource(func(ctx context.Context, feed *broker.Feed) error {
		return recipe.Receive(ctx, feed, brokers, groupID, topics, config)
	}, nil))
}

// NewConsumer returns the consumer of deposits.
func NewConsumer(accounts *Accounts) (*inbox.Consumer[pgx.Tx], error) {
	store, err := inboxpgx.New(accounts.Pool)
	if err != nil {
		return nil, err
	}
	handler := inbox.JSON(func(ctx context.Context, tx pgx.Tx, _ *inbox.Message, d Deposit) error {
		tag, err := tx.Exec(ctx, "insert into handled_events (id) values ($1) on conflict do nothing", d.ID)
		if err != nil {
			return err
		}
		if tag.RowsAffected() == 0 {
			return inbox.Skip("in handled_events")
		}
		return accounts.Deposit(WithTx(ctx, tx), d)
	})
	return inbox.New(store, "wallet", keyfunc.JSON("id"), handler, nil)
}
