// Package lambda is a recipe to copy: it handles the SQS events of an AWS Lambda function.
package lambda

import (
	"context"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-lambda-go/events"
	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
)

// Handler returns the function for lambda.Start. The event source mapping must have ReportBatchItemFailures.
func Handler(consumer *inbox.Consumer[pgx.Tx], log *slog.Logger) func(context.Context, events.SQSEvent) (events.SQSEventResponse, error) {
	return func(ctx context.Context, event events.SQSEvent) (response events.SQSEventResponse, _ error) {
		if deadline, ok := ctx.Deadline(); ok {
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadline(ctx, deadline.Add(-time.Second)) // Leave time to answer.
			defer cancel()
		}
		blocked := map[string]bool{} // the FIFO groups with a failed message
		for _, record := range event.Records {
			group := record.Attributes["MessageGroupId"]
			if !blocked[group] {
				_, err := consumer.Process(ctx, toMessage(record))
				if err == nil {
					continue
				}
				log.WarnContext(ctx, "message goes back to the queue", "id", record.MessageId, "error", err)
			}
			blocked[group] = strings.HasSuffix(record.EventSourceARN, ".fifo")
			response.BatchItemFailures = append(response.BatchItemFailures, events.SQSBatchItemFailure{ItemIdentifier: record.MessageId})
		}
		return response, nil
	}
}

func toMessage(record events.SQSMessage) *broker.Message {
	queue := record.EventSourceARN[strings.LastIndex(record.EventSourceARN, ":")+1:]
	m := &broker.Message{ID: record.MessageId, Source: "sqs:" + queue, Body: []byte(record.Body)}
	if group, ok := record.Attributes["MessageGroupId"]; ok {
		m.Key = []byte(group)
	}
	if sent, err := strconv.ParseInt(record.Attributes["SentTimestamp"], 10, 64); err == nil {
		m.Time = time.UnixMilli(sent)
	}
	for name, attribute := range record.MessageAttributes {
		value := attribute.BinaryValue
		if attribute.StringValue != nil {
			value = []byte(*attribute.StringValue)
		}
		m.Headers = append(m.Headers, broker.Header{Name: name, Value: value})
	}
	return m
}
