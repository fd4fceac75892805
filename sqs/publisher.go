package sqs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/adapter"
	"github.com/ackafter/ackafter/internal/relayed"
	"github.com/ackafter/ackafter/internal/retry"
)

// Publisher sends messages to one queue: copies of dead letters, an outbox's messages, or test data.
// Create it with OpenPublisher. Its methods may be called concurrently.
type Publisher struct {
	queue    address // with its URL
	maxBytes int     // the size limit of a message
	cfg      *PublisherConfig
	log      *slog.Logger
	client   PublisherClient
	release  func() // closes the client's connections

	life *adapter.PublisherLifecycle

	mu      sync.Mutex
	failure error // of the last request; nil if it succeeded
	retries adapter.RetryLog
}

var (
	_ broker.Publisher      = (*Publisher)(nil)
	_ broker.HealthReporter = (*Publisher)(nil)
)

// OpenPublisher returns a Publisher for a queue, given as for Open.
//
// It checks that the queue exists and reads its maximum message size. Only the first Publish shows
// whether the role may send. While SQS is unreachable, it logs the failures and retries until ctx ends.
// The error then wraps ctx's error and the last failure. It returns at once for an invalid argument or
// PublisherConfig, and for ErrMalformed, ErrNoRegion, ErrNotSQS, ErrNoQueue, ErrForbidden and ErrLogin.
// ctx applies only to OpenPublisher. The caller must close the publisher.
func OpenPublisher(ctx context.Context, queue string, cfg *PublisherConfig) (*Publisher, error) {
	a, err := parseQueue(queue)
	if err != nil {
		return nil, errorf("sqs: open", err)
	}
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	client, release := cfg.Client, func() {}
	if client == nil {
		if client, release, err = newClient(ctx, clientConfig{cfg.Region, cfg.Endpoint, cfg.RequestTimeout, 2 * senders}, a); err != nil {
			return nil, errorf("sqs: open", err)
		}
	}
	log := cfg.Logger.With("queue", a.name)
	f := finder{queue: a, client: client, who: sender, log: log, timeout: cfg.RequestTimeout, maxBackoff: cfg.MaxBackoff}
	attributes, err := f.find(ctx, []types.QueueAttributeName{types.QueueAttributeNameMaximumMessageSize})
	if err != nil {
		release()
		return nil, err
	}
	p := &Publisher{queue: f.queue, maxBytes: cfg.MaxMessageBytes, cfg: cfg, log: log, client: client, release: release, retries: pkg.RetryLog(log, "publish")}
	if n, err := strconv.Atoi(attributes[string(types.QueueAttributeNameMaximumMessageSize)]); err == nil && n > 0 {
		p.maxBytes = min(p.maxBytes, n)
	}
	p.life = adapter.NewPublisherLifecycle(pkg, ErrPublisherClosed)
	return p, nil
}

// Publish sends messages in as few requests as possible, and returns when SQS has confirmed them. The
// caller must not change them until then.
//
// The Key becomes the message group (PublisherConfig.Group). Standard queues use the group for fair
// queuing. Headers become attributes, of type String for text and Binary otherwise. The parts that SQS
// cannot carry go into AttributeRest, from which a Source restores them: headers after the ninth if
// there are more than ten (an outbox's own headers count last), headers
// that are empty, repeated or have an invalid name, a body that is
// empty or not text, and a key that is not a valid group. Headers that a Source derives from system
// attributes, such as HeaderGroupID, are not sent, except that HeaderTrace becomes the new message's
// trace header. ID, Source, Position and Time are not sent, because SQS assigns its own.
//
// Messages are sent in order, one request at a time. Temporary failures, such as a broken connection or
// throttling, are retried until ctx ends, or for PublisherConfig.PublishTimeout if ctx has no deadline.
// A retry can create a duplicate on a standard queue. A FIFO queue drops duplicates for 5 minutes
// (PublisherConfig.DeduplicationID). If SQS accepts only part of a request, the other messages are
// resent after that part. One refused message does not stop the others. An outbox's relay does its own
// retries, so for it neither Publish nor the SDK repeats a request.
//
// Publish sends nothing if a message is nil, too large (ErrTooLarge) or does not fit SQS (ErrUnsendable,
// ErrTooManyHeaders), or after Close (ErrPublisherClosed). Every other error is a *PublishError that
// lists the unconfirmed messages. It wraps the cause: ctx's error, SQS's error for a message, or
// ErrNoQueue, ErrForbidden or ErrLogin, which are not retried. Nothing more is sent after Publish
// returns.
//
// A body that is not text is sent as base64. In an outbox's message, the caller's headers get
// attributes first, then ackafter-id, the trace context and ackafter-cause.
func (p *Publisher) Publish(ctx context.Context, messages ...*broker.Message) error {
	ctx, end, err := p.life.Begin(ctx, p.cfg.PublishTimeout)
	if err != nil {
		return err
	}
	defer end()

	s := &publishCall{pub: p, items: make([]*item, len(messages)), wait: retry.Backoff{Most: p.cfg.MaxBackoff}}
	for i, m := range messages {
		it, err := p.cfg.newItem(m, p.queue.fifo(), p.maxBytes)
		if err != nil {
			return fmt.Errorf("sqs: publish: message %d: %w", i, err)
		}
		s.items[i] = it
	}
	for next := 0; next < len(messages); {
		some := s.nextBatch(next)
		next += len(some)
		if !s.send(ctx, some) {
			for ; next < len(messages); next++ {
				s.failed = append(s.failed, next)
			}
		}
	}
	if len(s.failed) == 0 {
		return nil
	}
	slices.Sort(s.failed)
	return &PublishError{Queue: p.queue.name, Failed: s.failed, Of: len(messages), Err: s.reason}
}

// publishCall is the state of one call of Publish.
type publishCall struct {
	pub    *Publisher
	items  []*item
	wait   retry.Backoff
	failed []int // indexes into items
	reason error // the first failure
}

// nextBatch returns the indexes, from first on, of the items that fit into one request.
func (s *publishCall) nextBatch(first int) []int {
	var indexes []int
	size := 0
	for i := first; i < len(s.items) && len(indexes) < maxBatch; i++ {
		if size += s.items[i].size; size > s.pub.cfg.MaxMessageBytes && len(indexes) > 0 {
			break
		}
		indexes = append(indexes, i)
	}
	return indexes
}

func (s *publishCall) fail(err error, indexes ...int) {
	s.failed = append(s.failed, indexes...)
	if s.reason == nil {
		s.reason = err
	}
}

// send retries one batch until each message is confirmed or refused. It returns false if Publish must
// stop.
func (s *publishCall) send(ctx context.Context, left []int) bool {
	var last error // the reason for the last retry
	for len(left) > 0 {
		if ctx.Err() != nil {
			return s.end(ctx, last, left)
		}
		again, err := s.request(ctx, left)
		switch {
		case len(again) == 0:
			return true
		case isFinal(err):
			s.fail(err, again...)
			return false
		case !isTemporary(err) && len(left) > 1: // One message may be the cause, so send each alone.
			for i, index := range left {
				if !s.send(ctx, []int{index}) {
					s.failed = append(s.failed, left[i+1:]...)
					return false
				}
			}
			return true
		case !isTemporary(err):
			s.fail(err, again...)
			return true
		case relayed.Is(ctx):
			s.fail(forRelay(err), again...)
			return false
		case !retry.Ended(ctx):
			last = err // A request that ctx interrupted says nothing about SQS.
		}
		if len(again) < len(left) {
			s.wait.Reset()
		}
		left = again
		if !s.wait.Sleep(ctx) {
			return s.end(ctx, last, left)
		}
	}
	return true
}

// forRelay marks throttling as a pause. SQS does not say for how long.
func forRelay(err error) error {
	code := errorCode(err)
	if entry, ok := errors.AsType[*entryError](err); ok {
		code = entry.code
	}
	if !throttleCode(code) {
		return err
	}
	return fmt.Errorf("%w: %w", &relayed.ThrottledError{Wait: retry.HalfJitter(time.Second)}, err)
}

// end fails the remaining messages because ctx has ended.
func (s *publishCall) end(ctx context.Context, last error, left []int) bool {
	err := context.Cause(ctx)
	if last != nil {
		err = fmt.Errorf("%w; last: %w", err, last)
	}
	s.fail(err, left...)
	return false
}

// request sends one batch. It returns the indexes to retry and the reason, and records the messages that
// SQS refuses permanently.
func (s *publishCall) request(ctx context.Context, indexes []int) (again []int, err error) {
	in := &awssqs.SendMessageBatchInput{QueueUrl: &s.pub.queue.url}
	for i, index := range indexes {
		entry := s.items[index].SendMessageBatchRequestEntry
		entry.Id = entryID(i)
		in.Entries = append(in.Entries, entry)
	}
	limited, cancel := context.WithTimeout(ctx, s.pub.cfg.RequestTimeout)
	defer cancel()
	var options []func(*awssqs.Options)
	if relayed.Is(ctx) {
		options = append(options, func(o *awssqs.Options) { o.Retryer = aws.NopRetryer{} })
	}
	response, err := s.pub.client.SendMessageBatch(limited, in, options...)
	if err = explainTo(sender, err); err != nil {
		s.pub.record(ctx, err)
		return indexes, err
	}
	results := batchResults(len(indexes), response.Successful, response.Failed, func(e types.SendMessageBatchResultEntry) *string { return e.Id })
	for i, index := range indexes {
		switch refused, ok := errors.AsType[*entryError](results[i]); {
		case results[i] == nil:
		case ok && refused.permanent():
			s.fail(refused, index)
		default:
			again, err = append(again, index), results[i]
		}
	}
	s.pub.record(ctx, err)
	return again, err
}

// record keeps a request's result for Health and the retry log.
func (p *Publisher) record(ctx context.Context, err error) {
	if err != nil && ctx.Err() != nil {
		return // The request was canceled.
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failure = err
	if err == nil {
		p.retries.Succeeded(ctx)
		return
	}
	p.retries.Failed(ctx, err)
}

// Health returns the error of the last request, or ErrPublisherClosed after Close. It returns nil before
// the first request. It may be called concurrently and does not wait for SQS.
func (p *Publisher) Health() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.life.Closed():
		return fmt.Errorf("sqs: %w", ErrPublisherClosed)
	case p.failure != nil:
		return fmt.Errorf("sqs: not publishing: %w", p.failure)
	}
	return nil
}

// Close waits for the calls of Publish in progress and releases the connections. It returns before ctx
// ends, or within PublisherConfig.CloseTimeout if ctx has no deadline. Calls that are still running then
// are canceled, and both they and Close return ErrPublisherClosed. A second Close returns nil.
func (p *Publisher) Close(ctx context.Context) error {
	return p.life.Close(ctx, p.cfg.CloseTimeout, func(context.Context) { p.release() })
}
