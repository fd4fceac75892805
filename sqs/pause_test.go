package sqs

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// pollCounter counts the ReceiveMessage requests that pass it.
type pollCounter struct {
	http.Transport
	polls atomic.Int64
}

func (c *pollCounter) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.HasSuffix(r.Header.Get("X-Amz-Target"), ".ReceiveMessage") {
		c.polls.Add(1)
	}
	return c.Transport.RoundTrip(r)
}

// Processes pause while their long polls are open. They do not pass messages on to each other, a process that
// starts meanwhile receives nothing, and a probe receives one message.
func TestPauseCostsOneReceive(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	const processes, messages = 8, 3
	address, counter := serverURL(t), &pollCounter{}
	t.Cleanup(counter.CloseIdleConnections)
	client := newTestClient(t, address, counter)
	name, url := newQueue(t, client, false)
	deadName, _ := newQueue(t, client, false)
	policy := fmt.Sprintf(`{"deadLetterTargetArn":"arn:aws:sqs:elasticmq:000000000000:%s","maxReceiveCount":2}`, deadName)
	if _, err := client.SetQueueAttributes(t.Context(), &awssqs.SetQueueAttributesInput{QueueUrl: &url, Attributes: map[string]string{"RedrivePolicy": policy}}); err != nil {
		t.Fatal(err)
	}
	open := func() *Source {
		s, err := Open(t.Context(), name, &Config{Client: client, VisibilityTimeout: testLease, WaitTime: 15 * time.Second, CloseTimeout: time.Second, Logger: quiet()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Close(context.WithoutCancel(t.Context())) })
		return s
	}
	await := func(what string, done func() bool) {
		t.Helper()
		for deadline := time.Now().Add(time.Minute); !done(); <-time.After(20 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("not within a minute: %s", what)
			}
		}
	}

	working, pause := context.WithCancel(t.Context())
	var all []*Source
	var receivers sync.WaitGroup
	for range processes {
		s := open()
		all = append(all, s)
		receivers.Go(func() { _, _ = s.Receive(working, 100) })
	}
	await("all poll", func() bool { return counter.polls.Load() >= processes })
	pause()
	receivers.Wait()
	polls := counter.polls.Load()
	for i := range messages {
		if err := new(conformance).publish(t.Context(), client, url, &broker.Message{Body: fmt.Append(nil, "m", i)}); err != nil {
			t.Fatal(err)
		}
	}
	late := open()
	await("the messages are back", func() bool {
		returned, waiting := 0, 0
		for _, s := range all {
			st := s.Stats()
			returned, waiting = returned+int(st.Returned), waiting+st.Waiting
		}
		return returned >= messages && waiting == 0
	})
	if n := counter.polls.Load() - polls; n != 0 {
		t.Errorf("%d polls during the pause", n)
	}
	for i := range messages {
		d := receive(t, late, 1)[0]
		if st := late.Stats(); d.Attempt != 2 || st.Received != int64(i+1) {
			t.Errorf("probe %d got receive %d of its message, want 2; stats %+v", i, d.Attempt, st)
		}
		ack(t, d)
	}
}
