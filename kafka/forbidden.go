package kafka

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	kafkago "github.com/segmentio/kafka-go"
)

// forbidden converts an authorization error to an ErrForbidden that names the group or topics. It
// returns nil for other errors.
func (s *Source) forbidden(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, kafkago.GroupAuthorizationFailed):
		return fmt.Errorf("kafka: group %q: %w to read: %w", s.name, ErrForbidden, err)
	case errors.Is(err, kafkago.TopicAuthorizationFailed):
		return fmt.Errorf("kafka: topic %s: %w to read: %w", strings.Join(s.forbiddenTopics(ctx), ", "), ErrForbidden, err)
	}
	return nil
}

// forbiddenTopics returns the topics that may not be described. If it finds no such topic, it
// returns all topics, because any may be the cause.
func (s *Source) forbiddenTopics(ctx context.Context) []string {
	m, err := s.cluster.metadata(ctx, time.Now())
	var some, all []string
	for _, name := range s.topics {
		quoted := strconv.Quote(name)
		all = append(all, quoted)
		if err == nil && errors.Is(m.Topics[name].Err, kafkago.TopicAuthorizationFailed) {
			some = append(some, quoted)
		}
	}
	if len(some) > 0 {
		return some
	}
	return all
}
