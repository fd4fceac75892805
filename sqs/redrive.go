package sqs

import (
	"context"
	"encoding/json"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/ackafter/ackafter/internal/adapter"
)

// fewReceives is the lowest maxReceiveCount that Open accepts without a warning. A handler's retries
// happen within one receive, but every restart, lost lease and return uses another.
const fewReceives = 5

// redriveAttributes are the queue attributes that readRedrive needs.
var redriveAttributes = []types.QueueAttributeName{
	types.QueueAttributeNameQueueArn, types.QueueAttributeNameRedrivePolicy, types.QueueAttributeNameMessageRetentionPeriod,
}

// redrive describes what SQS does with messages that are not acked.
type redrive struct {
	target      string        // ARN of the dead letter queue; empty: none
	maxReceives int           // 0: unknown
	retention   time.Duration // of every message; 0: unknown
	invalid     string        // the policy's text, if it cannot be parsed
}

// readRedrive reads the attributes of a queue.
func readRedrive(attributes map[string]string) redrive {
	var r redrive
	if n, err := strconv.Atoi(attributes[string(types.QueueAttributeNameMessageRetentionPeriod)]); err == nil && n > 0 {
		r.retention = time.Duration(n) * time.Second
	}
	text := attributes[string(types.QueueAttributeNameRedrivePolicy)]
	if text == "" {
		return r
	}
	var policy struct {
		Target string          `json:"deadLetterTargetArn"`
		Most   json.RawMessage `json:"maxReceiveCount"` // a number or a string
	}
	err := json.Unmarshal([]byte(text), &policy)
	most, bad := strconv.Atoi(strings.Trim(string(policy.Most), `"`))
	if err != nil || bad != nil || most < 1 || policy.Target == "" {
		r.invalid = text
		return r
	}
	r.target = policy.Target
	r.maxReceives = most
	return r
}

// log describes the redrive policy in one log line.
func (r redrive) log(ctx context.Context, log *slog.Logger, heartbeat bool) {
	if r.retention > 0 {
		log = log.With("kept_for", r.retention)
	}
	if r.target != "" {
		log = log.With("max_receive_count", r.maxReceives, "dead_letter_queue", r.target)
	}
	switch {
	case r.invalid != "":
		log.WarnContext(ctx, "sqs: the queue has a redrive policy that cannot be parsed: SQS may move messages that are not acked", "redrive_policy", r.invalid)
	case r.target == "":
		log.InfoContext(ctx, "sqs: the queue has no dead letter queue: a message is redelivered until it is acked or expires")
	case r.maxReceives < fewReceives:
		log.WarnContext(ctx, "sqs: SQS moves a message to its dead letter queue, unhandled, after very few receives: "+
			"every restart, lost lease and return counts as one; set the queue's maxReceiveCount to at least 5, preferably 10", "least", fewReceives)
	case !heartbeat:
		log.WarnContext(ctx, "sqs: without a heartbeat every retry that outlasts VisibilityTimeout is a receive, and SQS moves a message to its dead letter queue, unhandled, "+
			"after max_receive_count of them: set maxReceiveCount above the attempts of the consumer, or turn the heartbeat on")
	default:
		log.InfoContext(ctx, "sqs: SQS moves a message to its dead letter queue after max_receive_count receives without an ack; failed attempts of a handler do not count, restarts and lost leases do")
	}
}

// reportLastReceives reports the messages that the redrive policy will not let SQS deliver again.
func (s *Source) reportLastReceives(entries []*entry) {
	if s.redrive.maxReceives == 0 {
		return
	}
	n := 0
	for _, e := range entries {
		if e.attempt < s.redrive.maxReceives {
			continue
		}
		n++
		event := LastReceiveEvent{ID: e.id, Receives: e.attempt, DeadLetterQueue: s.redrive.target}
		adapter.Emit(s.cfg.Hooks, OnLastReceive.OnLastReceive, event)
	}
	if n > 0 {
		s.counters.lastReceives.Add(int64(n))
		s.log.Warn("sqs: messages were received for the last time: SQS moves those that are not acked now to the dead letter queue",
			"messages", n, "max_receive_count", s.redrive.maxReceives, "dead_letter_queue", s.redrive.target)
	}
}
