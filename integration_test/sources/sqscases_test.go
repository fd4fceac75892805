package sources_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/sqs"
)

// sqsRun is a consumer of a queue that runs, and what it tells.
type sqsRun struct {
	kit.InboxEvents
	kit.BackgroundRun[*sqs.Source]
}

// startOnSQS runs a consumer; cfg and source may be nil.
func startOnSQS(q *kit.SQSQueue, pool *pgxpool.Pool, h inbox.Handler[pgx.Tx], cfg *inbox.Config, source *sqs.Config) *sqsRun {
	q.Helper()
	store, err := inboxpgx.New(pool)
	if err != nil {
		q.Fatal(err)
	}
	run := &sqsRun{}
	run.Done = make(chan error, 1)
	if cfg == nil {
		cfg = &inbox.Config{}
	}
	if source == nil {
		source = &sqs.Config{}
	}
	cfg.Hooks = append(cfg.Hooks, inbox.Hook(&run.InboxEvents))
	cfg.Logger, source.Logger = slog.New(slog.DiscardHandler), slog.New(slog.DiscardHandler)
	if source.Endpoint == "" {
		source.Endpoint = q.Address
	}
	c, err := inbox.New(store, "consumer", keyfunc.JSON("id"), h, cfg)
	if err != nil {
		q.Fatal(err)
	}
	ctx, cancel := context.WithCancel(q.Context())
	q.Cleanup(cancel)
	run.Cancel = cancel
	opening, opened := context.WithTimeout(ctx, time.Minute)
	defer opened()
	if run.Source, err = sqs.Open(opening, q.Name, source); err != nil {
		q.Fatal(err)
	}
	go func() { run.Done <- c.Run(ctx, run.Source) }()
	return run
}

// Message a fails once, so b and d of its group wait. Message c does not.
func TestGroupOrderAroundAFailure(t *testing.T) {
	t.Parallel()
	for _, batch := range []int{1, 50} {
		t.Run("batch="+strconv.Itoa(batch), func(t *testing.T) {
			t.Parallel()
			pool := kit.OpenPool(t, servers.Postgres(t))
			steps := newSteps(t, pool)
			q := kit.NewSQSQueue(t, true, nil)
			q.Send(kit.SQSMessage{Group: "g1", Body: `{"id":"a"}`}, kit.SQSMessage{Group: "g1", Body: `{"id":"b"}`}, kit.SQSMessage{Group: "g2", Body: `{"id":"c"}`}, kit.SQSMessage{Group: "g1", Body: `{"id":"d"}`})
			c := startOnSQS(q, pool, steps.handle, &inbox.Config{BatchSize: batch}, nil)
			// What waits for another attempt may be parked, so the queue tells nothing.
			kit.Eventually(t, time.Minute, "all are handled", func() bool { return c.Count(inbox.FirstAttempt) == 4 && q.Drained() })
			c.Stop(t)
			steps.check(t)
		})
	}
}

// A queue has a redrive policy: SQS moves a message to the dead letter queue that was
// received too often. What is sent back by hand has a new MessageId, and is handled
// once: m-0, whose acks never arrived, is a replay; m-1, which was never done, runs.
func TestRedriven(t *testing.T) {
	t.Parallel()
	for name, fifo := range kit.SQSKinds {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if fifo {
				testenv.Slow(t)
			}
			pool := kit.OpenPool(t, servers.Postgres(t))
			if _, err := pool.Exec(t.Context(), "create table effects (key text not null)"); err != nil {
				t.Fatal(err)
			}
			dead := kit.NewSQSQueue(t, fifo, nil)
			q := kit.NewSQSQueue(t, fifo, map[string]string{
				"RedrivePolicy": fmt.Sprintf(`{"deadLetterTargetArn":%q,"maxReceiveCount":2}`, dead.ARN()),
			})
			q.Send(kit.InGroups(ids(0, 2)...)...)

			// Nothing is deleted, and m-1 is given back until SQS has enough of it.
			var runs atomic.Int64
			stuck := startOnSQS(q, pool, func(ctx context.Context, tx pgx.Tx, m *inbox.Message) error {
				if m.MessageKey == "m-1" {
					runs.Add(1)
					<-ctx.Done()
					return ctx.Err()
				}
				return kit.Effect(ctx, tx, m)
			}, &inbox.Config{BatchSize: 1, AckTimeout: time.Second}, &sqs.Config{
				Client: noDeletes{q.Client}, VisibilityTimeout: time.Second, Heartbeat: -1, WaitTime: time.Second,
			})
			kit.Eventually(t, time.Minute, "both are dead letters", func() bool {
				visible, inFlight := dead.Depth()
				return visible == 2 && inFlight == 0 && q.Drained()
			})
			stuck.Stop(t)
			// A delivery whose second of visibility has passed does not run, or is rolled back. So m-0 can
			// take both of its deliveries.
			if n := stuck.Count(inbox.FirstAttempt); n != 1 || runs.Load() > 2 {
				t.Errorf("%d messages were done, and m-1 ran %d times; want only m-0, and at most 2", n, runs.Load())
			}
			if n := kit.Count(t, pool, "select count(*) from effects"); n != 1 {
				t.Errorf("%d effects before the redrive, want 1", n)
			}

			c := startOnSQS(q, pool, kit.Effect, nil, nil)
			old := moveTo(dead, q)
			kit.Eventually(t, time.Minute, "nothing is left", func() bool { return len(outcomeIDs(&c.InboxEvents)) == 2 && q.Drained() })
			// Once more, as someone does who is not sure.
			q.Send(kit.InGroups(ids(0, 2)...)...)
			kit.Eventually(t, time.Minute, "nothing is left", func() bool { return len(outcomeIDs(&c.InboxEvents)) == 4 && q.Drained() })
			c.Stop(t)
			for _, id := range outcomeIDs(&c.InboxEvents) {
				if slices.Contains(old, id) {
					t.Errorf("the message %s has its old MessageId", id)
				}
			}
			if c.Count(inbox.FirstAttempt) != 1 || c.Count(inbox.Replay) != 3 {
				t.Errorf("%d first attempts and %d replays, want 1 and 3", c.Count(inbox.FirstAttempt), c.Count(inbox.Replay))
			}
			kit.OnceEach(t, pool, 2)
			q.Empty()
			dead.Empty()
		})
	}
}

// noDeletes is a client that cannot delete.
type noDeletes struct{ sqs.Client }

var errNoDelete = errors.New("the network is cut")

func (noDeletes) DeleteMessage(context.Context, *awssqs.DeleteMessageInput, ...func(*awssqs.Options)) (*awssqs.DeleteMessageOutput, error) {
	return nil, errNoDelete
}

func (noDeletes) DeleteMessageBatch(context.Context, *awssqs.DeleteMessageBatchInput, ...func(*awssqs.Options)) (*awssqs.DeleteMessageBatchOutput, error) {
	return nil, errNoDelete
}

// moveTo sends all messages of a queue to another one, and deletes them, as an
// operator does. It returns the MessageIds that they had.
func moveTo(q *kit.SQSQueue, to *kit.SQSQueue) (old []string) {
	q.Helper()
	ctx, cancel := q.Within(time.Minute)
	defer cancel()
	for !q.Drained() {
		got, err := q.Client.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{
			QueueUrl: &q.URL, MessageSystemAttributeNames: []types.MessageSystemAttributeName{types.MessageSystemAttributeNameAll},
		})
		if err != nil {
			q.Fatal(err)
		}
		for _, m := range got.Messages {
			to.Send(kit.SQSMessage{Group: m.Attributes["MessageGroupId"], Body: *m.Body})
			if _, err := q.Client.DeleteMessage(ctx, &awssqs.DeleteMessageInput{QueueUrl: &q.URL, ReceiptHandle: m.ReceiptHandle}); err != nil {
				q.Fatal(err)
			}
			old = append(old, *m.MessageId)
		}
	}
	return old
}

// outcomeIDs are the MessageIds of all that was done.
func outcomeIDs(w *kit.InboxEvents) (all []string) {
	w.Events.Lock()
	defer w.Events.Unlock()
	for _, e := range w.Outcomes {
		all = append(all, e.Message.ID)
	}
	return all
}
