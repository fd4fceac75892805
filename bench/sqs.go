package bench

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/aws/aws-sdk-go-v2/credentials"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/sqs"
)

// sqsBatch is the most messages that one SQS call takes.
const sqsBatch = 10

// sqsQueue is a standard queue on a local SQS server. Its client has fixed dummy
// credentials and loads no AWS configuration.
type sqsQueue struct {
	http   *http.Client
	client *awssqs.Client
	url    *string
}

func newSQSQueue(ctx context.Context, j *job) (queue, error) {
	q := &sqsQueue{http: &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 4 * workers}}}
	q.client = awssqs.New(awssqs.Options{
		Region: "us-east-1", BaseEndpoint: &j.servers.sqs, HTTPClient: q.http, Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
	})
	created, err := q.client.CreateQueue(ctx, &awssqs.CreateQueueInput{QueueName: &j.group})
	if err != nil {
		return nil, err
	}
	q.url = created.QueueUrl
	return q, nil
}

func (q *sqsQueue) fill(ctx context.Context, bodies [][]byte) error {
	for chunk := range slices.Chunk(bodies, sqsBatch) {
		in := &awssqs.SendMessageBatchInput{QueueUrl: q.url}
		for i, body := range chunk {
			in.Entries = append(in.Entries, types.SendMessageBatchRequestEntry{Id: new(strconv.Itoa(i)), MessageBody: new(string(body))})
		}
		if _, err := q.client.SendMessageBatch(ctx, in); err != nil {
			return err
		}
	}
	return nil
}

func (q *sqsQueue) source(ctx context.Context) (broker.Source, error) {
	return sqs.Open(ctx, *q.url, &sqs.Config{Client: q.client, Logger: silent})
}

// readByHand receives ten messages, handles each, and deletes them in one call.
func (q *sqsQueue) readByHand(ctx context.Context, j *job) error {
	for {
		out, err := q.client.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{QueueUrl: q.url, MaxNumberOfMessages: sqsBatch, WaitTimeSeconds: 20})
		if err != nil {
			return err
		}
		if len(out.Messages) == 0 {
			continue
		}
		acks := &awssqs.DeleteMessageBatchInput{QueueUrl: q.url}
		for i, m := range out.Messages {
			if err := j.bookByHand(ctx, []byte(*m.Body)); err != nil {
				return err
			}
			j.meter.commit(1)
			acks.Entries = append(acks.Entries, types.DeleteMessageBatchRequestEntry{Id: new(strconv.Itoa(i)), ReceiptHandle: m.ReceiptHandle})
		}
		if _, err := q.client.DeleteMessageBatch(ctx, acks); err != nil {
			return err
		}
		for range out.Messages {
			j.meter.done(time.Time{})
		}
	}
}

func (q *sqsQueue) remove(ctx context.Context) (left int, err error) {
	defer q.http.CloseIdleConnections()
	out, err := q.client.GetQueueAttributes(ctx, &awssqs.GetQueueAttributesInput{QueueUrl: q.url, AttributeNames: []types.QueueAttributeName{
		types.QueueAttributeNameApproximateNumberOfMessages, types.QueueAttributeNameApproximateNumberOfMessagesNotVisible,
	}})
	if err == nil {
		for _, text := range out.Attributes {
			n, parseErr := strconv.Atoi(text)
			left, err = left+n, errors.Join(err, parseErr)
		}
	}
	_, deleteErr := q.client.DeleteQueue(ctx, &awssqs.DeleteQueueInput{QueueUrl: q.url})
	return left, errors.Join(err, deleteErr)
}
