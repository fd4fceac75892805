package rabbitmq

import (
	"errors"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

// A node answers 404 for a queue that exists on another node, in the moments when that one stops or starts.
func TestOnlyADeletedQueueIsFinal(t *testing.T) {
	t.Parallel()
	for reason, isDeleted := range map[string]bool{
		"no queue 'orders' in vhost '/'":                                                      true,
		"queue 'orders' in vhost '/' process is stopped by supervisor":                        false,
		"home node 'rabbit@b' of durable queue 'orders' in vhost '/' is down or inaccessible": false,
		"queue 'orders' in vhost '/' has crashed and failed to restart":                       false,
		"failed to perform operation on queue 'orders' in vhost '/' due to timeout":           false,
		"queue 'no queue' in vhost '/' process is stopped by supervisor":                      false,
	} {
		err := explain(&amqp.Error{Code: amqp.NotFound, Server: true, Reason: "NOT_FOUND - " + reason}, stepDeclare)
		if errors.Is(err, ErrNoQueue) != isDeleted || isFinal(err) != isDeleted {
			t.Errorf("%s: %v", reason, err)
		}
	}
}
