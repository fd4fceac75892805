package kafkashare

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/broker"
)

// Message converts a record as package kafka does, but without a position: other processes read the same partition.
func Message(r *kgo.Record) *broker.Message {
	m := &broker.Message{
		ID:     fmt.Sprintf("%s/%d/%d", r.Topic, r.Partition, r.Offset),
		Source: fmt.Sprintf("kafka:%s/%d", r.Topic, r.Partition),
		Key:    r.Key,
		Body:   r.Value,
	}
	if r.Timestamp.Unix() > 0 {
		m.Time = r.Timestamp
	}
	for _, h := range r.Headers {
		if h.Key == "ackafter-created" { // A copy of an old message has its time here.
			created, err := time.Parse(time.RFC3339Nano, string(h.Value))
			if err == nil && created.Before(m.Time) {
				m.Time = created
				continue
			}
		}
		m.Headers = append(m.Headers, broker.Header{Name: h.Key, Value: h.Value})
	}
	return m
}
