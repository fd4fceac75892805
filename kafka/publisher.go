package kafka

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/adapter"
	"github.com/ackafter/ackafter/internal/kafka/wire"
)

// metadataAge is how long a publisher may take to notice new partitions.
const metadataAge = 5 * time.Second

// Publisher writes messages to one topic. Create it with OpenPublisher. Its methods may be
// called concurrently.
//
// It waits for all in-sync replicas. A message with a key goes to the partition that the
// Java client would choose (murmur2), or see PublisherConfig.Partitioner. Messages with a nil or
// empty key share a partition if they have the same Lane. A message with a nil key and no Lane
// goes to any partition, and like one with Unordered it avoids those that fail. Delivery is at least once, so readers must tolerate duplicates.
//
// It has at most 16 connections per broker. Calls that arrive during a request to their partition share
// the next one. kafka-go's Writer is not used, because it keeps sending after its caller has given up.
type Publisher struct {
	topic   string
	cfg     *PublisherConfig
	dialer  *wire.Dialer
	cluster *cluster
	pools   *pools
	life    *adapter.PublisherLifecycle
	writers *partitionWriters // a pointer keeps Publisher comparable

	mu     sync.Mutex
	failed time.Time // when an attempt last failed; older metadata must be refreshed
	logged time.Time // when a failure was last logged
}

var _ broker.Publisher = (*Publisher)(nil)

// OpenPublisher returns a Publisher. brokers are as for Open.
//
// It checks that the topic exists and, from Kafka 2.8, that it may be written to. It never creates the
// topic. While no broker is reachable, it logs the failures and retries until ctx is canceled. The error then
// wraps ctx's error and the last failure. It returns at once for an invalid argument or PublisherConfig,
// a missing permission (ErrForbidden), a rejected login or an unverifiable certificate. It returns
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
	options := cfg.wire()
	options.Dial = adapter.DiscardOnClose(options.Dial)
	p := &Publisher{
		topic: topic, cfg: cfg, dialer: wire.NewDialer(options), writers: &partitionWriters{byPartition: map[int32]*partitionWriter{}},
		life: adapter.NewPublisherLifecycle(pkg, ErrPublisherClosed),
	}
	p.cluster = newCluster(p.dialer, brokers, []string{topic})
	p.pools = newPools(p.dialer)
	p.cluster.permissions = true
	if err := retryOpen(ctx, cfg.Logger.With("topic", topic), brokers, cfg.MaxBackoff, p.check); err != nil {
		p.life.Abort()
		p.dialer.Close()
		return nil, err
	}
	p.cluster.permissions = false
	return p, nil
}

// check makes sure that the topic may be written to.
func (p *Publisher) check(ctx context.Context, settled bool) error {
	m, err := p.cluster.checkTopics(ctx, settled)
	if err != nil {
		return err
	}
	if topic := m.Topics[p.topic]; !topic.MayWrite() {
		return fmt.Errorf("topic %q: %w to write", p.topic, ErrForbidden)
	}
	return nil
}

// Publish writes messages and returns when all in-sync replicas of their partitions have confirmed them.
// It sends the key, headers, body and time unchanged. A nil body is a tombstone, and a zero time becomes
// the current time. ID, Source and Position are not sent. The caller must not change the messages until
// Publish returns.
//
// A message with RetainFromNow that is more than a second old gets the current time as its timestamp,
// unless PublisherConfig.KeepTimestamps is set. Its Time goes into the header ackafter-created, from
// which Source and Range restore it. A Time before 1678 or after 2262 is always sent that way. A
// message's own header of that name is not sent.
//
// Messages of one partition are written in order, and none after one that has failed. Temporary failures
// are retried until ctx is canceled, for at most PublisherConfig.PublishTimeout. Publish also waits out the
// pauses that a broker with a quota asks for. Messages with FromOutbox get one attempt, and share no request with
// other calls.
//
// Nothing is sent after Publish returns: it resets the connection of an unanswered request, which discards
// the bytes that are still in the socket. Only a request that had completely left this host can be stored
// later, by a stalled broker or through a stalled proxy. If other calls share the request, Publish first
// waits up to 100 ms for the response, because they have to resend their messages otherwise.
//
// Publish sends nothing if a message is nil or exceeds PublisherConfig.MaxMessageBytes (ErrTooLarge), or
// after Close (ErrPublisherClosed). Every other error is a broker.PartialError that lists the unconfirmed
// messages. It wraps the cause: ctx's error, ErrTooLarge, ErrForbidden, ErrNoTopic, ErrPublisherClosed or
// the broker's error.
//
// An inbox drops a record that is stored late as a duplicate, but other readers and compaction see
// it as the newest. To make that rare, Publish pings an idle connection before it writes records
// to it.
func (p *Publisher) Publish(ctx context.Context, messages ...*broker.Message) error {
	ctx, end, err := p.life.Begin(ctx, p.cfg.PublishTimeout)
	if err != nil {
		return err
	}
	defer end()
	records, err := p.cfg.newRecords(messages)
	if err != nil {
		return fmt.Errorf("kafka: publish: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, p.cfg.PublishTimeout) // It also caps a later deadline.
	defer cancel()

	call := &publishCall{pub: p, messages: messages, records: records}
	loop := adapter.PublishLoop{Publisher: p, MaxBackoff: p.cfg.MaxBackoff, RequestTimeout: p.cfg.RequestTimeout}
	if failed, err := loop.Run(ctx, messages, call.attempt); len(failed) > 0 {
		return &publishError{Topic: p.topic, Failed: failed, Of: len(messages), Err: err}
	}
	return nil
}

// RequestTimeout returns PublisherConfig.RequestTimeout or its default. An outbox's relay waits that long
// for Publish; see outbox.Config.PublishTimeout.
func (p *Publisher) RequestTimeout() time.Duration { return p.cfg.RequestTimeout }

// metadata returns recent metadata in which the topic has partitions.
func (p *Publisher) metadata(ctx context.Context) (*wire.Metadata, error) {
	since := time.Now().Add(-metadataAge)
	p.mu.Lock()
	if p.failed.After(since) {
		since = p.failed
	}
	p.mu.Unlock()
	m, err := p.cluster.metadata(ctx, since)
	if err != nil {
		return nil, err
	}
	switch topic := m.Topics[p.topic]; {
	case errors.Is(topic.Err, kafkago.UnknownTopicOrPartition):
		return nil, fmt.Errorf("%w: %q: %w", ErrNoTopic, p.topic, topic.Err)
	case topic.Err != nil:
		return nil, topic.Err
	case len(topic.Leaders) == 0:
		return nil, kafkago.LeaderNotAvailable
	}
	return m, nil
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
	}
	return err
}

// noteFailure makes the next attempt refresh the metadata, and logs at most once per interval.
func (p *Publisher) noteFailure(ctx context.Context, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failed = time.Now()
	if p.failed.Sub(p.logged) >= adapter.LogInterval {
		p.logged = p.failed
		p.cfg.Logger.WarnContext(ctx, "kafka: an attempt to publish failed", "topic", p.topic, "error", err)
	}
}

// Close waits for the calls of Publish in progress and closes the connections. It returns before ctx
// is canceled, or within PublisherConfig.CloseTimeout if ctx has no deadline. Calls that are still running
// then are canceled, and both they and Close return ErrPublisherClosed. A second Close returns nil.
func (p *Publisher) Close(ctx context.Context) error {
	return p.life.Close(ctx, p.cfg.CloseTimeout, func(context.Context) { p.dialer.Close() })
}
