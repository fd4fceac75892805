package main

import (
	"log/slog"

	"github.com/spf13/cobra"
)

// The environment variables for flag defaults and secrets.
const (
	environmentBrokers       = "ACKAFTER_KAFKA_BROKERS"
	environmentKafkaUser     = "ACKAFTER_KAFKA_USER"
	environmentKafkaPassword = "ACKAFTER_KAFKA_PASSWORD" //nolint:gosec // The name of a variable.
	environmentRabbitMQ      = "ACKAFTER_RABBITMQ_URL"
)

const replayHelp = `Preview or run a replay. A replay delivers a range of earlier messages again, and consumers
recognise those that they have already handled by their keys.

A SOURCE or TARGET is one of
  kafka:TOPIC              all partitions of a topic; kafka:TOPIC/3 is one of them
  rabbitmq:NAME            a stream (as a target: a queue or a stream)
  rabbitmq-exchange:NAME   an exchange, for targets only: the message's key is the routing key
  sqs:QUEUE                a queue by name, URL or ARN
  file:PATH                JSON lines of "ackafter dead export --bodies"; - is standard input

Broker addresses and credentials:
  Kafka     --brokers or ` + environmentBrokers + `; with --kafka-sasl, ` + environmentKafkaUser + ` and
            ` + environmentKafkaPassword + `
  RabbitMQ  --rabbitmq-url or ` + environmentRabbitMQ + ` (the URL contains a password)
  SQS       the usual AWS configuration (AWS_REGION, AWS_PROFILE, ...), --sqs-region, --sqs-endpoint

--timeout applies to connecting to a broker, to each database query and to each published
batch, not to the whole command.`

func (p *program) replayCommand() *cobra.Command {
	b := &brokers{p: p}
	replay := &cobra.Command{
		Use:   "replay",
		Short: "Preview or run a replay of earlier messages",
		Long:  replayHelp,
		Args:  cobra.ArbitraryArgs,
		RunE:  needsCommand,
	}
	b.flags(replay)
	replay.AddCommand(p.replayPlanCommand(b), p.replayRewindCommand(b), p.replayRunCommand(b))
	return replay
}

// logger returns the adapters' logger, which writes warnings and errors to standard error.
func (p *program) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(p.stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
}
