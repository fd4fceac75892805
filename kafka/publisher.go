package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/adapter"
	"github.com/ackafter/ackafter/internal/kafka/wire"
	"github.com/ackafter/ackafter/internal/relayed"
	"github.com/ackafter/ackafter/internal/retry"
)

// metadataAge is how long a publisher may take to notice new partitions.
const metadataAge = 5 * time.Second

// Publisher writes messages to one topic. Create it with OpenPublisher. Its methods may be
// called concurrently.
//
// It waits for all in-sync replicas. A message with a key goes to the partition that the
// Java client would choose (murmur2), or see PublisherConfig.Partitioner. Messages with a nil or
// empty key share a partition if they have the same Lane. A message with a nil key and no Lane
// goes to any partition. Delivery is at least once, so readers must tolerate duplicates.
//
// Each call of Publish sends its own requests, over at most 16 connections per broker. Calls
// share no batch, so pass many messages to one call for throughput. kafka-go's Writer is not
// used, because it keeps sending after its caller has given up.
type Publisher struct {
	topic   string
	cfg     *PublisherConfig
	dialer  *wire.Dialer
	cluster *cluster
	pools   *pools
	life    *adapter.PublisherLifecycle

	mu     sync.Mutex
	failed time.Time // when an attempt last failed; older metadata must be refreshed
	logged time.Time // when a failure was last logged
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
	options := cfg.wire()
	options.Dial = adapter.DiscardOnClose(options.Dial)
	p := &Publisher{
		topic: topic, cfg: cfg, dialer: wire.NewDialer(options),
		life: adapter.NewPublisherLifecycle(pkg, ErrPublisherClosed),
	}
	p.cluster, p.pools = newCluster(p.dialer, brokers, []string{topic}), newPools(p.dialer)
	p.cluster.permissions = true
	if err := retryOpen(ctx, cfg.Logger.With("topic", topic), brokers, cfg.MaxBackoff, p.check); err != nil {
		p.life.Abort()
		p.dialer.Shut()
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
// are retried until ctx ends, for at most PublisherConfig.PublishTimeout. Publish also waits out the pauses
// that a broker with a quota asks for. For an outbox's relay it leaves both the pauses, and the retries
// of records that may be stored, to the relay.
//
// Nothing is sent after Publish returns: it resets the connection of an unanswered request, which
// discards the bytes that are still in the socket. Only a request that had completely left this host can
// be stored later, by a stalled broker or through a stalled proxy.
//
// Publish sends nothing if a message is nil or exceeds PublisherConfig.MaxMessageBytes (ErrTooLarge), or
// after Close (ErrPublisherClosed). Every other error is a *PublishError that lists the unconfirmed
// messages. It wraps the cause: ctx's error, ErrTooLarge, ErrForbidden, ErrNoTopic, ErrPublisherClosed or
// the broker's error.
//
// An inbox drops a record that is stored late as a duplicate, but other readers and compaction see
// it as the newest. To make that rare, Publish probes an idle connection before it writes records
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

	result := &PublishError{Topic: p.topic, Of: len(messages)}
	for i, err := range p.publish(ctx, messages, records) {
		if err != nil {
			result.Failed, result.Err = append(result.Failed, i), cmp.Or(result.Err, err)
		}
	}
	if result.Err != nil {
		return result
	}
	return nil
}

// publish writes the records of messages, all partitions at once, and returns the error of each.
func (p *Publisher) publish(ctx context.Context, messages []*broker.Message, records []kafkago.Message) []error {
	if len(messages) == 0 {
		return nil
	}
	var partitions int
	if err := p.persist(ctx, func(_ *wire.Metadata, leaders map[int32]int32) error {
		partitions = len(leaders)
		return nil
	}); err != nil {
		return slices.Repeat([]error{err}, len(messages))
	}
	errs := make([]error, len(messages))
	var writing sync.WaitGroup
	for partition, batches := range p.cfg.split(messages, records, partitions) {
		writing.Go(func() {
			var err error
			for _, b := range batches {
				if err == nil {
					err = p.write(ctx, partition, b)
				}
				for _, i := range b.indexes {
					errs[i] = err
				}
			}
		})
	}
	writing.Wait()
	return errs
}

// write sends a batch to its partition's leader until that confirms or refuses it, or ctx ends.
func (p *Publisher) write(ctx context.Context, partition int32, b *batch) error {
	return p.persist(ctx, func(m *wire.Metadata, leaders map[int32]int32) error {
		leader, exists := leaders[partition]
		if !exists {
			return fmt.Errorf("%w: %q has no partition %d: it was re-created, or PublisherConfig.Partitioner is wrong", ErrNoTopic, p.topic, partition)
		}
		address, known := m.Brokers[leader]
		if !known {
			return fmt.Errorf("partition %d: %w", partition, kafkago.LeaderNotAvailable)
		}
		return p.pools.of(address).use(ctx, func(conn *wire.Conn) (time.Duration, error) {
			throttle, err := conn.Produce(ctx, p.topic, partition, kafkago.Compression(p.cfg.Compression), b.records) //nolint:gosec // validated
			if err != nil && mayBeStored(err) {
				err = unsureError{err}
			}
			return throttle, err
		})
	})
}

// unsureError is the failure of a request whose records may be in the log.
type unsureError struct{ error }

func (e unsureError) Unwrap() error { return e.error }

func mayBeStored(err error) bool {
	code, answered := errors.AsType[kafkago.Error](err)
	return !answered || code == kafkago.RequestTimedOut || code == kafkago.NotEnoughReplicasAfterAppend
}

// persist calls attempt with the topic's metadata until it succeeds, a retry is pointless, or ctx ends.
// leaders is not empty.
func (p *Publisher) persist(ctx context.Context, attempt func(m *wire.Metadata, leaders map[int32]int32) error) error {
	var last error
	for wait := (retry.Backoff{Most: p.cfg.MaxBackoff}); ctx.Err() == nil; wait.Sleep(ctx) {
		m, err := p.metadata(ctx)
		if err == nil {
			err = attempt(m, m.Topics[p.topic].Leaders)
		}
		if err == nil {
			return nil
		}
		if errors.Is(ctx.Err(), context.Canceled) {
			break
		}
		if pause, throttled := errors.AsType[*relayed.ThrottledError](err); throttled {
			if relayed.Is(ctx) {
				return err
			}
			last = err
			wait.Reset()
			retry.Sleep(ctx, pause.Wait)
			continue
		}
		err = p.reason(err)
		p.noteFailure(ctx, err)
		if code, refused := errors.AsType[kafkago.Error](err); isFinal(err) || refused && !code.Temporary() {
			return err
		}
		if _, unsure := errors.AsType[unsureError](err); unsure && relayed.Is(ctx) {
			return err
		}
		if last == nil || !retry.Ended(ctx) {
			last = err
		}
	}
	if last == nil {
		return context.Cause(ctx)
	}
	return fmt.Errorf("%w; last: %v", context.Cause(ctx), last) //nolint:errorlint // The cause is the end of ctx.
}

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
// ends, or within PublisherConfig.CloseTimeout if ctx has no deadline. Calls that are still running then
// are canceled, and both they and Close return ErrPublisherClosed. A second Close returns nil.
func (p *Publisher) Close(ctx context.Context) error {
	return p.life.Close(ctx, p.cfg.CloseTimeout, func(context.Context) { p.dialer.Shut() })
}
