// Package kafkatest creates topics on the Kafka cluster that the tests use.
package kafkatest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// CreateTopic creates a topic and waits until every partition has a leader that
// serves it. Kafka confirms a new topic before its brokers know of it, on a busy
// machine by several seconds. It retries every error for two minutes, since a topic of
// that name may still be being deleted.
func CreateTopic(t testing.TB, client *kgo.Client, name string, partitions int32, configs map[string]string) {
	t.Helper()
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = name, partitions, -1
	for key, value := range configs {
		config := kmsg.NewCreateTopicsRequestTopicConfig()
		config.Name, config.Value = key, &value
		topic.Configs = append(topic.Configs, config)
	}
	poll(t, "create topic "+name, func(ctx context.Context) error {
		request := kmsg.NewPtrCreateTopicsRequest()
		request.Topics = append(request.Topics, topic)
		response, err := request.RequestWith(ctx, client)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(response.Topics[0].ErrorCode)
	})
	poll(t, "wait for topic "+name, func(ctx context.Context) error {
		client.PurgeTopicsFromClient(name) // The client caches "unknown topic".
		return checkEmptyLogs(ctx, client, name, partitions)
	})
}

// checkEmptyLogs succeeds only if the leader of each partition has opened an empty log.
// A broker serves the log of a deleted topic of the same name until it learns of the deletion.
func checkEmptyLogs(ctx context.Context, client *kgo.Client, name string, partitions int32) error {
	topic := kmsg.NewListOffsetsRequestTopic()
	topic.Topic = name
	for id := range partitions {
		partition := kmsg.NewListOffsetsRequestTopicPartition()
		partition.Partition, partition.Timestamp = id, -1
		topic.Partitions = append(topic.Partitions, partition)
	}
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = append(request.Topics, topic)
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	for _, topic := range response.Topics {
		for _, partition := range topic.Partitions {
			err = errors.Join(err, kerr.ErrorForCode(partition.ErrorCode))
			if partition.Offset > 0 {
				err = errors.Join(err, fmt.Errorf("partition %d still has %d old records", partition.Partition, partition.Offset))
			}
		}
	}
	return err
}

func poll(t testing.TB, what string, try func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for err := try(ctx); err != nil; err = try(ctx) {
		select {
		case <-ctx.Done():
			t.Fatalf("%s: %v", what, err)
		case <-time.After(50 * time.Millisecond):
		}
	}
}
