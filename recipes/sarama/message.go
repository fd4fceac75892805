package sarama

import (
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/IBM/sarama"

	"github.com/ackafter/ackafter/broker"
)

// Message converts a record as package kafka does.
func Message(r *sarama.ConsumerMessage) *broker.Message {
	m := &broker.Message{
		ID:       fmt.Sprintf("%s/%d/%d", r.Topic, r.Partition, r.Offset),
		Source:   fmt.Sprintf("kafka:%s/%d", r.Topic, r.Partition),
		Position: broker.At(r.Offset),
		Key:      r.Key,
		Body:     r.Value,
	}
	if r.Timestamp.Unix() > 0 {
		m.Time = r.Timestamp
	}
	for _, h := range r.Headers {
		if string(h.Key) == "ackafter-created" { // A copy of an old message has its time here.
			created, err := time.Parse(time.RFC3339Nano, string(h.Value))
			if err == nil && created.Before(m.Time) {
				m.Time = created
				continue
			}
		}
		m.Headers = append(m.Headers, broker.Header{Name: string(h.Key), Value: h.Value})
	}
	return m
}

// Lane names the lane of a record's key as package kafka does.
func Lane(r *sarama.ConsumerMessage) string {
	if r.Key == nil {
		return fmt.Sprintf("%s/%d", r.Topic, r.Partition)
	}
	var key []byte
	for _, c := range r.Key {
		printable := c > ' ' && c <= '~'
		if printable && c != '%' {
			key = append(key, c)
		} else {
			key = fmt.Appendf(key, "%%%02X", c)
		}
	}
	if len(key) > 200 {
		key = fmt.Appendf(nil, "%%sha256:%x", sha256.Sum256(r.Key))
	}
	return fmt.Sprintf("%s/%d/%s", r.Topic, r.Partition, key)
}
