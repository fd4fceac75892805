package sqs

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/adapter"
)

// unsharedRequests is how many requests may be in progress before further calls of Publish are combined
// into shared requests.
const unsharedRequests = 16

// Publisher sends messages to one queue: copies of dead letters, an outbox's messages, or test data.
// Create it with OpenPublisher. Its methods may be called concurrently.
type Publisher struct {
	queue    address // with its URL
	maxBytes int     // the size limit of a message
	cfg      *PublisherConfig
	log      *slog.Logger
	client   PublisherClient
	release  func() // closes the client's connections

	life     *adapter.PublisherLifecycle
	combiner adapter.Combiner[*item]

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
// whether the role may send. While SQS is unreachable, it logs the failures and retries until ctx is
// canceled. The error then wraps ctx's error and the last failure. It returns at once for an invalid
// argument or PublisherConfig, and for ErrMalformed, ErrNoRegion, ErrNotSQS, ErrNoQueue, ErrForbidden and
// ErrLogin. ctx applies only to OpenPublisher. The caller must close the publisher.
func OpenPublisher(ctx context.Context, queue string, cfg *PublisherConfig) (*Publisher, error) {
	a, err := parseQueue(queue)
	if err != nil {
		return nil, errorf("sqs: open", err)
	}
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	client := cfg.Client
	release := func() {}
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
	p.combiner = adapter.Combiner[*item]{
		Slots: unsharedRequests, MaxItems: maxBatch, MaxBytes: cfg.MaxMessageBytes,
		Send: func(ctx context.Context, items []*item) adapter.Results { return p.request(ctx, items) },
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
// throttling, are retried until ctx is canceled, or for PublisherConfig.PublishTimeout if ctx has no
// deadline. A retry can create a duplicate on a standard queue. A FIFO queue drops duplicates for 5
// minutes (PublisherConfig.DeduplicationID). If SQS accepts only part of a request, the other messages
// are resent after that part. One rejected message does not stop the others. For messages with
// FromOutbox, neither Publish nor the SDK repeats a request.
//
// While 16 requests are in progress, further calls share requests, which have the context values of one
// of them. If ctx is canceled during such a request, Publish waits up to 100 ms and then cancels it. The
// other calls resend their messages.
//
// Publish sends nothing if a message is nil, too large (ErrTooLarge) or does not fit SQS (ErrUnsendable,
// ErrTooManyHeaders), or after Close (ErrPublisherClosed). Every other error is a broker.PartialError that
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

	call := &publishCall{pub: p}
	for i, m := range messages {
		it, err := p.cfg.newItem(m, p.queue.fifo(), p.maxBytes)
		if err != nil {
			return fmt.Errorf("sqs: publish: message %d: %w", i, err)
		}
		call.add(it)
	}
	loop := adapter.PublishLoop{Publisher: p, MaxBackoff: p.cfg.MaxBackoff, RequestTimeout: p.cfg.RequestTimeout}
	if failed, err := loop.Run(ctx, messages, call.attempt); len(failed) > 0 {
		return &publishError{Queue: p.queue.name, Failed: failed, Of: len(messages), Err: err}
	}
	return nil
}

// RequestTimeout returns PublisherConfig.RequestTimeout or its default. An outbox's relay waits that long
// for Publish; see outbox.Config.PublishTimeout.
func (p *Publisher) RequestTimeout() time.Duration { return p.cfg.RequestTimeout }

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

// Close waits for the calls of Publish in progress and releases the connections. It returns before ctx is
// canceled, or within PublisherConfig.CloseTimeout if ctx has no deadline. Calls that are still running
// then are canceled, and both they and Close return ErrPublisherClosed. A second Close returns nil.
func (p *Publisher) Close(ctx context.Context) error {
	return p.life.Close(ctx, p.cfg.CloseTimeout, func(context.Context) { p.release() })
}
