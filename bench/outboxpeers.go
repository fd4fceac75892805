package bench

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wmkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	wmsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/outbox"
)

var (
	handRelay      = contender{load: loadByHand, clear: "drop table outbox", run: relayByHand, idHeader: "message-id"}
	watermillRelay = contender{
		load: loadWatermill, clear: "drop table watermill_outbox, watermill_offsets_outbox",
		run: relayWatermill, idHeader: wmkafka.UUIDHeaderKey,
	}
)

func loadByHand(ctx context.Context, pool *pgxpool.Pool, _ string, chunks iter.Seq[[]outbox.Message]) error {
	if _, err := pool.Exec(ctx, `create table outbox (
    id           bigint generated always as identity primary key,
    message_id   text        not null default gen_random_uuid(),
    key          bytea       not null,
    content_type bytea       not null,
    body         bytea       not null,
    created_at   timestamptz not null default now()
)`); err != nil {
		return err
	}
	for chunk := range chunks {
		rows := pgx.CopyFromSlice(len(chunk), func(i int) ([]any, error) {
			return []any{chunk[i].Key, chunk[i].Headers[0].Value, chunk[i].Body}, nil
		})
		if _, err := pool.CopyFrom(ctx, pgx.Identifier{"outbox"}, []string{"key", "content_type", "body"}, rows); err != nil {
			return err
		}
	}
	return nil
}

// relayByHand locks and deletes 100 rows with one statement, writes them, and commits.
func relayByHand(ctx context.Context, j *relayJob) error {
	const take = `with taken as (
  delete from outbox where id = any (array(select id from outbox order by id limit 100 for update skip locked)) returning *
) select message_id, key, content_type, body, created_at from taken order by id`
	transport := &kafka.Transport{}
	defer transport.CloseIdleConnections()
	w := &kafka.Writer{
		Addr: kafka.TCP(j.topic.brokers...), Topic: j.topic.name, Transport: transport,
		Balancer: kafka.Murmur2Balancer{}, RequiredAcks: kafka.RequireAll,
		BatchTimeout: time.Microsecond, // One call's messages for a partition still form one batch.
	}
	defer func() { _ = w.Close() }()
	j.start()
	for ctx.Err() == nil {
		var batch []kafka.Message
		if err := pgx.BeginFunc(ctx, j.pool, func(tx pgx.Tx) (err error) {
			rows, _ := tx.Query(ctx, take) // CollectRows returns the error.
			if batch, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (m kafka.Message, err error) {
				m.Headers = []kafka.Header{{Key: "message-id"}, {Key: "content-type"}}
				err = row.Scan(&m.Headers[0].Value, &m.Key, &m.Headers[1].Value, &m.Value, &m.Time)
				return m, err
			}); err != nil {
				return err
			}
			return w.WriteMessages(ctx, batch...)
		}); err != nil {
			return err
		}
		j.confirmed(len(batch))
	}
	return nil
}

const watermillTopic = "outbox"

// watermillSchema reads ten times the default batch, and spares PostgreSQL the parsing of payloads.
var watermillSchema = wmsql.DefaultPostgreSQLSchema{SubscribeBatchSize: 1000, GeneratePayloadType: func(string) string { return "BYTEA" }}

func loadWatermill(_ context.Context, pool *pgxpool.Pool, topic string, chunks iter.Seq[[]outbox.Message]) error {
	table, err := wmsql.NewPublisher(wmsql.BeginnerFromPgx(pool),
		wmsql.PublisherConfig{SchemaAdapter: watermillSchema, AutoInitializeSchema: true}, watermill.NopLogger{})
	if err != nil {
		return err
	}
	p := forwarder.NewPublisher(table, forwarder.PublisherConfig{ForwarderTopic: watermillTopic})
	defer func() { _ = p.Close() }()
	for chunk := range chunks {
		messages := make([]*message.Message, len(chunk))
		for i, m := range chunk {
			messages[i] = message.NewMessage(watermill.NewUUID(), m.Body)
			messages[i].Metadata = message.Metadata{"key": string(m.Key), m.Headers[0].Name: string(m.Headers[0].Value)}
		}
		if err := p.Publish(topic, messages...); err != nil {
			return err
		}
	}
	return nil
}

// relayWatermill runs watermill's forwarder. Its SQL subscriber hands out the next message only after
// an ack, so the forwarder writes one message per request whatever the batch size.
func relayWatermill(ctx context.Context, j *relayJob) error {
	log := watermill.NopLogger{}
	subscriber, err := wmsql.NewSubscriber(wmsql.BeginnerFromPgx(j.pool), wmsql.SubscriberConfig{
		SchemaAdapter: watermillSchema, OffsetsAdapter: wmsql.DefaultPostgreSQLOffsetsAdapter{},
		PollInterval: time.Millisecond, AckDeadline: new(time.Duration),
	}, log)
	if err != nil {
		return err
	}
	config := wmkafka.DefaultSaramaSyncPublisherConfig()
	config.Producer.RequiredAcks = sarama.WaitForAll
	publisher, err := wmkafka.NewPublisher(wmkafka.PublisherConfig{
		Brokers: j.topic.brokers, OverwriteSaramaConfig: config,
		Marshaler: wmkafka.NewWithPartitioningMarshaler(func(_ string, m *message.Message) (string, error) {
			return m.Metadata.Get("key"), nil
		}),
	}, log)
	if err != nil {
		return err
	}
	count := func(forward message.HandlerFunc) message.HandlerFunc {
		return func(m *message.Message) ([]*message.Message, error) {
			_, err := forward(m)
			if err == nil {
				j.confirmed(1)
			}
			return nil, err
		}
	}
	f, err := forwarder.NewForwarder(subscriber, publisher, log,
		forwarder.Config{ForwarderTopic: watermillTopic, Middlewares: []message.HandlerMiddleware{count}})
	if err == nil {
		err = subscriber.SubscribeInitialize(watermillTopic)
	}
	if err == nil {
		j.start()
		err = f.Run(ctx)
	}
	return errors.Join(err, subscriber.Close(), publisher.Close())
}
