package relay_test

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/sqs"
)

// failingSends answers the first three sends with an error.
type failingSends struct {
	awssqs.HTTPClient
	status int
	code   string
	stores bool // the message is stored all the same
	sends  atomic.Int32
}

func (c *failingSends) Do(r *http.Request) (*http.Response, error) {
	if !strings.HasSuffix(r.Header.Get("X-Amz-Target"), "SendMessageBatch") || c.sends.Add(1) > 3 {
		return c.HTTPClient.Do(r)
	}
	if c.stores {
		response, err := c.HTTPClient.Do(r)
		if err != nil {
			return nil, err
		}
		_ = response.Body.Close()
	}
	return &http.Response{StatusCode: c.status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(`{"__type":"` + c.code + `"}`))}, nil
}

func TestOutboxSQSLeavesRetriesToTheRelay(t *testing.T) {
	t.Parallel()
	for _, c := range []*failingSends{{status: 500, code: "InternalError", stores: true}, {status: 400, code: "RequestThrottled"}} {
		t.Run(c.code, func(t *testing.T) {
			t.Parallel()
			q, r := kit.NewSQSQueue(t, false, nil), newOutboxRig(t)
			client := awssqs.New(q.Client.Options(), func(o *awssqs.Options) { c.HTTPClient, o.HTTPClient = o.HTTPClient, c })
			r.add("a", "1")
			r.run(kit.Closing(sqs.OpenPublisher(t.Context(), q.URL, &sqs.PublisherConfig{Client: client, Logger: testenv.Logger(t)}))(t))
			r.awaitEmpty()
			throttled := r.box.Health().Outbox[0].Throttled
			if r.stop(); int(c.sends.Load()) != len(r.failures)+1 || throttled == c.stores {
				t.Errorf("%d requests for %d failed calls; throttled: %v", c.sends.Load(), len(r.failures), throttled)
			}
		})
	}
}

func TestOutboxSQSUsersHeadersComeFirst(t *testing.T) {
	t.Parallel()
	q, r := kit.NewSQSQueue(t, false, nil), newOutboxRig(t)
	m, cause := outbox.Message{Destination: rigDestination, Body: []byte("1")}, &inbox.Message{}
	cause.MessageKey = "A1"
	for i := range 9 {
		m.Headers = append(m.Headers, broker.Header{Name: "h" + strconv.Itoa(i), Value: []byte("v")})
	}
	tx, err := r.pool.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = tx.Rollback(context.WithoutCancel(t.Context())) }()
	if err := r.box.Add(outbox.CausedBy(t.Context(), cause), tx, m); err != nil || tx.Commit(t.Context()) != nil {
		t.Fatal("add: ", err)
	}
	r.run(kit.Closing(sqs.OpenPublisher(t.Context(), q.URL, &sqs.PublisherConfig{Client: q.Client, Logger: testenv.Logger(t)}))(t))
	r.awaitEmpty()
	answer, err := q.Client.ReceiveMessage(t.Context(), &awssqs.ReceiveMessageInput{QueueUrl: &q.URL, MessageAttributeNames: []string{"All"}, WaitTimeSeconds: 20})
	if err != nil || len(answer.Messages) != 1 {
		t.Fatal(answer, err)
	}
	got := answer.Messages[0].MessageAttributes
	if slices.ContainsFunc(m.Headers, func(h broker.Header) bool { return got[h.Name].StringValue == nil }) || got[sqs.AttributeRest].StringValue == nil {
		t.Errorf("attributes %v", got)
	}
}
