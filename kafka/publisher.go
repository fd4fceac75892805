package kafka

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	kafkago "github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/adapter"
	"github.com/ackafter/ackafter/internal/kafka/wire"
	"github.com/ackafter/ackafter/internal/retry"
)

// Publisher writes messages to one topic. Create it with OpenPublisher. Its methods may be
// called concurrently.
//
// It waits for all in-sync replicas. A message with a key goes to the partition that the
// Java client would choose (murmur2). A message without a key goes to any partition.
//
// Delivery is at least once, so readers must tolerate duplicates. In particular:
//
//   - After a caller gives up, the publisher keeps trying for about
//     PublisherConfig.PublishTimeout. Later messages for that partition may queue behind it
//     in memory, or overtake it. Close drops them.
//   - A call is sent at once if no other is in progress. Otherwise it waits up to 5 ms, to
//     share a batch with other callers. If the broker refuses one message of a batch, all
//     its callers get the error.
//   - The publisher takes up to 6 s to notice a new partition leader.
//
// Publisher wraps kafka-go's Writer. A producer of our own could name the refused message,
// but would give the same guarantee for much more code. The wrapper fixes three ways in
// which the Writer hangs or fails early. It uses this package's dialer, because the
// Writer's SASL login has no deadline. It retries while a partition has no leader. Close
// waits for running calls and then cancels the Writer's requests.
type Publisher struct {
	topic     string
	cfg       *PublisherConfig
	dialer    *wire.Dialer
	transport *kafkago.Transport
	// A Writer's delay for filling a batch is fixed, so there is one with a delay and one without.
	immediate, batching *kafkago.Writer
	calls               atomic.Int32 // of Publish, in progress

	life *adapter.PublisherLifecycle

	mu      sync.Mutex
	failure error     // of the last failed attempt
	logged  time.Time // when a failure was last logged
}

var _ broker.Publisher = (*Publisher)(nil)

// OpenPublisher returns a Publisher. brokers are as for Open.
//
// It checks that the topic exists and, from Kafka 2.8, that it may be written to. It never creates the
// topic. While no broker is reachable, it logs the failures and retries until ctx ends. The error then
// wraps ctx's error and the last failure. It returns at once for an invalid argument or PublisherConfig,
// a missing permission (ErrForbidden), a refused login or an unverifiable certificate. It returns
// ErrNoTopic after a few seconds. ctx applies only to OpenPublisher. The caller must close the
// publisher.
func OpenPublisher(ctx context.Context, brokers []string, topic string, cfg *PublisherConfig) (*Publisher, error) {
	brokers, err := validateBrokers(brokers)
	if err != nil {
		return nil, err
	}
	if err := validateTopic(topic); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	probe := wire.NewDialer(cfg.wire())
	defer probe.Shut()
	cluster := newCluster(probe, brokers, []string{topic})
	cluster.permissions = true
	p := newPublisher(brokers, topic, cfg)
	if err := retryOpen(ctx, cfg.Logger.With("topic", topic), brokers, cfg.MaxBackoff, func(ctx context.Context, settled bool) error {
		return p.check(ctx, cluster, settled)
	}); err != nil {
		p.end()
		return nil, err
	}
	return p, nil
}

func newPublisher(brokers []string, topic string, cfg *PublisherConfig) *Publisher {
	p := &Publisher{topic: topic, cfg: cfg, dialer: wire.NewDialer(cfg.wire()), life: adapter.NewPublisherLifecycle(pkg, ErrPublisherClosed)}
	// TLS and SASL are the dialer's: the transport's own SASL has no deadline.
	p.transport = &kafkago.Transport{
		Dial: p.dialer.DialContext, DialTimeout: cfg.DialTimeout, ClientID: cfg.ClientID, MetadataTopics: []string{topic},
	}
	newWriter := func(delay time.Duration) *kafkago.Writer {
		return &kafkago.Writer{
			Addr: kafkago.TCP(brokers...), Topic: topic, Transport: sender{p},
			Balancer: kafkago.Murmur2Balancer{}, RequiredAcks: kafkago.RequireAll,
			BatchTimeout: delay, BatchBytes: int64(cfg.MaxMessageBytes),
			ReadTimeout: cfg.RequestTimeout, WriteTimeout: cfg.RequestTimeout, Compression: kafkago.Compression(cfg.Compression), //nolint:gosec // validated
			MaxAttempts: attempts(cfg.PublishTimeout, cfg.MaxBackoff), WriteBackoffMin: retry.MinBackoff, WriteBackoffMax: cfg.MaxBackoff,
			ErrorLogger: kafkago.LoggerFunc(p.noteFailure),
		}
	}
	// Zero would select kafka-go's default. A call's messages for one partition still form one batch.
	p.immediate, p.batching = newWriter(time.Microsecond), newWriter(5*time.Millisecond)
	return p
}

// attempts returns a number of attempts that outlasts within, so that the call's deadline ends the
// retries. The Writer waits n*n*retry.MinBackoff after attempt n, which must not overflow.
func attempts(within, maxBackoff time.Duration) int {
	const most = 100_000
	growing := math.Sqrt(float64(maxBackoff) / float64(retry.MinBackoff))
	return min(2+int(growing)+int(within/maxBackoff), most)
}

// check makes sure that the topic may be written to, and that the transport knows it too.
func (p *Publisher) check(ctx context.Context, c *cluster, settled bool) error {
	m, err := c.checkTopics(ctx, settled)
	if err != nil {
		return err
	}
	topic := m.Topics[p.topic]
	if !topic.MayWrite() {
		return fmt.Errorf("topic %q: %w to write", p.topic, ErrForbidden)
	}
	client := kafkago.Client{Addr: p.immediate.Addr, Transport: p.immediate.Transport}
	res, err := client.Metadata(ctx, &kafkago.MetadataRequest{Topics: []string{p.topic}})
	if err != nil {
		return err
	}
	return res.Topics[0].Error
}

// Publish writes messages and returns when all in-sync replicas of their partitions have confirmed them.
// It sends the key, headers, body and time unchanged. A nil body is a tombstone, and a zero time becomes
// the current time. ID, Source and Position are not sent. The caller must not change the messages until
// Publish returns, nor their bytes after an error.
//
// Messages of one partition are written in order. Temporary failures are retried until ctx ends, for at
// most PublisherConfig.PublishTimeout.
//
// Publish sends nothing if a message is nil or exceeds PublisherConfig.MaxMessageBytes (ErrTooLarge), or
// after Close (ErrPublisherClosed). Every other error is a *PublishError that lists the unconfirmed
// messages, which after a timeout are all of them. It wraps the cause: ctx's error, ErrTooLarge,
// ErrForbidden, ErrNoTopic, ErrPublisherClosed or the broker's error.
func (p *Publisher) Publish(ctx context.Context, messages ...*broker.Message) error {
	ctx, end, err := p.life.Begin(ctx, p.cfg.PublishTimeout)
	if err != nil {
		return err
	}
	defer end()

	records := make([]kafkago.Message, len(messages))
	for i, m := range messages {
		if m == nil {
			return fmt.Errorf("kafka: publish: message %d is nil", i)
		}
		records[i] = kafkago.Message{Key: m.Key, Value: m.Body, Time: m.Time, WriterData: i}
		for _, h := range m.Headers {
			records[i].Headers = append(records[i].Headers, kafkago.Header{Key: h.Name, Value: h.Value})
		}
	}
	ctx, cancel := context.WithTimeout(ctx, p.cfg.PublishTimeout) // It also caps a later deadline.
	defer cancel()
	if ctx.Err() != nil {
		return p.result(ctx, ctx.Err(), len(records))
	}
	writer := p.immediate
	if p.calls.Add(1) > 1 {
		writer = p.batching
	}
	defer p.calls.Add(-1)
	return p.result(ctx, writer.WriteMessages(ctx, records...), len(records))
}

// result converts the Writer's error for a call with n messages.
func (p *Publisher) result(ctx context.Context, err error, n int) error {
	var tooLarge kafkago.MessageTooLargeError
	var each kafkago.WriteErrors
	p.mu.Lock()
	last := p.failure
	if err == nil {
		p.failure = nil
	}
	p.mu.Unlock()
	switch {
	case err == nil:
		return nil
	case errors.As(err, &tooLarge):
		return fmt.Errorf("kafka: publish: message %v: %w: PublisherConfig.MaxMessageBytes allows %d bytes",
			tooLarge.Message.WriterData, ErrTooLarge, p.cfg.MaxMessageBytes)
	case errors.As(err, &each):
	case ctx.Err() != nil:
		if err = context.Cause(ctx); last != nil {
			err = fmt.Errorf("%w; last: %v", err, last) //nolint:errorlint // it may be about another call
		}
	}
	failed := &PublishError{Topic: p.topic, Of: n, Err: p.reason(err)}
	for i := range n {
		if each != nil && each[i] == nil {
			continue
		}
		if len(failed.Failed) == 0 && each != nil {
			failed.Err = p.reason(each[i])
		}
		failed.Failed = append(failed.Failed, i)
	}
	return failed
}

// reason wraps a Kafka error in the matching error of this package.
func (p *Publisher) reason(err error) error {
	switch {
	case errors.Is(err, kafkago.MessageSizeTooLarge) || errors.Is(err, kafkago.RecordListTooLarge):
		return fmt.Errorf("%w for the topic (max.message.bytes), alone or together with others: %w", ErrTooLarge, err)
	case errors.Is(err, kafkago.InvalidRecord) || errors.Is(err, kafkago.InvalidTimestamp):
		return fmt.Errorf("%w: %w", broker.ErrRejected, err)
	case errors.Is(err, kafkago.TopicAuthorizationFailed):
		return fmt.Errorf("topic %q: %w to write: %w", p.topic, ErrForbidden, err)
	case errors.Is(err, kafkago.UnknownTopicOrPartition) || errors.Is(err, protocol.ErrNoTopic) || errors.Is(err, protocol.ErrNoPartition):
		return fmt.Errorf("%w: %q: %w", ErrNoTopic, p.topic, err)
	}
	return err
}

// noteFailure is the Writer's error logger. The last argument is the error of a failed attempt.
func (p *Publisher) noteFailure(_ string, args ...any) {
	err, ok := args[len(args)-1].(error)
	if !ok || p.life.Aborted() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failure = err
	if now := time.Now(); now.Sub(p.logged) >= adapter.LogInterval {
		p.logged = now
		p.cfg.Logger.Warn("kafka: an attempt to publish failed", "topic", p.topic, "error", err)
	}
}

// Close waits for the calls of Publish in progress and closes the connections. It returns before ctx
// ends, or within PublisherConfig.CloseTimeout if ctx has no deadline. Calls that are still running then
// are canceled, and both they and Close return ErrPublisherClosed. Messages whose callers have given up
// are dropped. The last goroutine may take PublisherConfig.MaxBackoff to end. A second Close returns
// nil.
func (p *Publisher) Close(ctx context.Context) error {
	idle := p.life.BeginClose()
	if idle == nil {
		return nil
	}
	// Unlike the other adapters, this one must also wait for kafka-go's Writer, which cannot be
	// interrupted during a backoff. So it reserves up to MaxBackoff, and stops waiting at the deadline.
	deadline := adapter.Deadline(ctx, p.cfg.CloseTimeout)
	rest := time.Until(deadline)
	soft, cancel := context.WithTimeout(ctx, rest-min(rest/2, p.cfg.MaxBackoff))
	defer cancel()
	hard, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline)
	defer cancel()
	ended := make(chan struct{})
	go func() {
		<-idle // Closing the Writer during a Publish would deadlock.
		p.end()
		close(ended)
	}()
	select {
	case <-ended:
		return nil
	case <-soft.Done():
	}
	p.life.Abort()
	select {
	case <-ended:
	case <-hard.Done():
	}
	return fmt.Errorf("kafka: close: %w while messages were written: %w", ErrPublisherClosed, soft.Err())
}

// end ends the writers and their connections.
func (p *Publisher) end() {
	p.life.Abort()
	_, _ = p.immediate.Close(), p.batching.Close() // never an error
	p.transport.CloseIdleConnections()
	p.dialer.Shut()
}

// sender passes the Writer's requests to the transport, and cancels them when the publisher closes. It
// marks most failures as temporary, because the Writer would otherwise give up while a partition has no
// leader.
type sender struct{ pub *Publisher }

// RoundTrip implements kafkago.RoundTripper.
func (s sender) RoundTrip(ctx context.Context, brokers net.Addr, req kafkago.Request) (kafkago.Response, error) {
	ctx, stop := s.pub.life.Bind(ctx)
	defer stop()
	res, err := s.pub.transport.RoundTrip(ctx, brokers, req)
	switch {
	case err == nil:
		return res, nil
	case s.pub.life.Aborted():
		return nil, ErrPublisherClosed
	case isFinal(s.pub.reason(err)):
		return nil, err
	}
	return nil, &temporaryError{err}
}

// temporaryError is an error that the Writer retries.
type temporaryError struct{ error }

// Temporary tells the Writer to retry.
func (*temporaryError) Temporary() bool { return true }

// Unwrap returns the cause.
func (e *temporaryError) Unwrap() error { return e.error }
