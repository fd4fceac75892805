package wire

import (
	"context"
	"fmt"
	"time"

	kafkago "github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol"
	"github.com/segmentio/kafka-go/protocol/produce"
)

// Produce appends records to a partition as one batch, and waits for all in-sync
// replicas. A rejection wraps a kafka-go Error. throttle is the pause that the broker
// asks for because of a quota.
func (c *Conn) Produce(ctx context.Context, topic string, partition int32, codec kafkago.Compression, records []kafkago.Message) (throttle time.Duration, err error) {
	const allReplicas = -1
	batch := make([]protocol.Record, len(records))
	for i := range records {
		r := &records[i]
		batch[i] = protocol.Record{Time: r.Time, Key: protocol.NewBytes(r.Key), Value: protocol.NewBytes(r.Value), Headers: r.Headers}
	}
	answer, err := c.RoundTrip(ctx, &produce.Request{
		Acks: allReplicas, Timeout: int32(c.timeout.Milliseconds() / 2), //nolint:gosec // A timeout is at most a day.
		Topics: []produce.RequestTopic{{Topic: topic, Partitions: []produce.RequestPartition{{
			Partition: partition,
			RecordSet: protocol.RecordSet{Attributes: protocol.Attributes(codec), Records: protocol.NewRecordReader(batch...)},
		}}}},
	})
	if err != nil {
		return 0, err
	}
	res := answer.(*produce.Response)
	if len(res.Topics) != 1 || len(res.Topics[0].Partitions) != 1 {
		return 0, fmt.Errorf("the Produce response of %s is not about one partition", c.address)
	}
	if p := res.Topics[0].Partitions[0]; p.ErrorCode != 0 {
		err = kafkago.Error(p.ErrorCode)
		if p.ErrorMessage != "" {
			err = fmt.Errorf("%w: %s", err, p.ErrorMessage)
		}
	}
	return throttleTime(res.ThrottleTimeMs), err
}

// Ping checks the connection with an ApiVersions request, which has no side effects.
func (c *Conn) Ping(ctx context.Context) error {
	if err := c.negotiate(ctx); err != nil {
		return fmt.Errorf("ping the connection to %s: %w", c.address, err)
	}
	return nil
}
