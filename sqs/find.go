package sqs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/ackafter/ackafter/internal/adapter"
)

// finder resolves a queue's URL and reads its attributes.
type finder struct {
	queue      address // find fills in its URL
	client     queueClient
	who        role
	log        *slog.Logger
	timeout    time.Duration // of one attempt
	maxBackoff time.Duration
}

// find makes sure that the queue exists, and returns its attributes. It retries while SQS cannot be
// reached.
func (f *finder) find(ctx context.Context, attributes []types.QueueAttributeName) (found map[string]string, err error) {
	retries := pkg.RetryLog(f.log, "open")
	onRetry := func(err error) { retries.Failed(ctx, err) }
	err = adapter.RetryOpen(ctx, f.maxBackoff, isFinalAtOpen, onRetry, func() (err error) {
		found, err = f.lookUp(ctx, attributes)
		return err
	})
	if err != nil {
		return nil, errorf("sqs: open", err)
	}
	retries.Succeeded(ctx)
	return found, nil
}

// lookUp is one attempt of find.
func (f *finder) lookUp(ctx context.Context, attributes []types.QueueAttributeName) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	if f.queue.url == "" {
		in := &awssqs.GetQueueUrlInput{QueueName: &f.queue.name}
		if f.queue.account != "" {
			in.QueueOwnerAWSAccountId = &f.queue.account
		}
		response, err := f.client.GetQueueUrl(ctx, in)
		if err != nil {
			return nil, f.adviseName(ctx, explainOpen(f.who, err), in)
		}
		f.queue.url = aws.ToString(response.QueueUrl)
		if f.queue.url == "" {
			return nil, fmt.Errorf("%w: its response has no queue URL: %s", ErrNotSQS, adviceEndpoint)
		}
	}
	response, err := f.client.GetQueueAttributes(ctx, &awssqs.GetQueueAttributesInput{QueueUrl: &f.queue.url, AttributeNames: attributes})
	if err != nil {
		return nil, explainOpen(f.who, err)
	}
	return response.Attributes, nil
}

// adviseName adds a hint to ErrNoQueue if the queue exists with, or without, the suffix ".fifo".
func (f *finder) adviseName(ctx context.Context, err error, in *awssqs.GetQueueUrlInput) error {
	if !errors.Is(err, ErrNoQueue) {
		return err
	}
	other, isFIFO := strings.CutSuffix(f.queue.name, fifoSuffix)
	kind := "a standard queue"
	if !isFIFO {
		other = f.queue.name + fifoSuffix
		kind = "a FIFO queue"
	}
	alternative := *in
	alternative.QueueName = &other
	if _, otherErr := f.client.GetQueueUrl(ctx, &alternative); otherErr != nil {
		return err
	}
	return fmt.Errorf("there is %s %q, did you mean that?: %w", kind, other, err)
}
