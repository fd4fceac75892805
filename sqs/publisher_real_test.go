package sqs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/ackafter/ackafter/broker"
)

// openReal opens a publisher on a real server.
func openReal(t testing.TB, name string, through http.RoundTripper) *Publisher {
	t.Helper()
	return openPost(t, newTestClient(t, serverURL(t), through), name, PublisherConfig{})
}

func header(name, value string) broker.Header { return broker.Header{Name: name, Value: []byte(value)} }

// awkward are messages that SQS has no place for as they are.
func awkward() map[string]*broker.Message {
	var many, few broker.Headers
	for i := range 30 {
		many = append(many, header("h"+strconv.Itoa(i), "v"+strconv.Itoa(i)))
	}
	for i := range 10 {
		few = append(few, header("h"+strconv.Itoa(i), "v"))
	}
	odd := broker.Headers{
		header("", "no name"), header("a b", "space"), header("a:b", "colon"), header("aws.x", "reserved"), header("AMAZON.x", "reserved"), header(".a", "dot"),
		header("a..b", "dots"), header(strings.Repeat("n", 257), "long"), header("\xff", "no text"), header("ä", "no letter"), header("empty", ""), {Name: "nil"},
		header("twice", "1"), header("twice", "2"), header("bytes", "\x00\xff"), header("control", "\x01"), header("twice", "1"), header(AttributeRest, "{}"), header("<&>", "<&>"),
	}
	messages := map[string]*broker.Message{
		"many headers":       {Key: []byte("k"), Body: []byte("x"), Headers: many},
		"ten headers":        {Key: []byte("k"), Body: []byte("x"), Headers: few},
		"ten, one is odd":    {Key: []byte("k"), Body: []byte("x"), Headers: append(slices.Clone(few[:9]), header("a b", "v"))},
		"ten, bytes as body": {Key: []byte("k"), Body: []byte{0}, Headers: few},
		"ten, odd key":       {Key: []byte("a b"), Body: []byte("x"), Headers: few},
		"odd headers":        {Key: []byte("k"), Body: []byte("x"), Headers: odd},
		"nil body":           {Key: []byte("k")},
		"empty body":         {Key: []byte("k"), Body: []byte{}},
		"placeholder":        {Key: []byte("k"), Body: []byte(placeholder)},
		"like base64":        {Key: []byte("k"), Body: []byte("AAE=")},
		"FFFF":               {Key: []byte("k"), Body: []byte("a\uffffb")},
		"spaces":             {Key: []byte("k"), Body: []byte(" \t\r\n")},
		"escapes":            {Key: []byte("k"), Body: []byte("\"<&>\\ \u2028 𝄞"), Headers: broker.Headers{header("a", "\"<&>\\")}},
		"key of bytes":       {Key: []byte{0, 255}, Body: []byte("x")},
		"long key":           {Key: bytes.Repeat([]byte("k"), 129), Body: []byte("x")},
		"key with a space":   {Key: []byte("order 7"), Body: []byte("x")},
		"all at once":        {Key: []byte("order 7"), Body: []byte{1, 2}, Headers: slices.Concat(many, odd)},
	}
	return messages
}

// sameHeaders tells whether messages have the same headers: SQS keeps no order among
// names, and Source adds those of the system.
func sameHeaders(got, want broker.Headers) bool {
	sorted := func(hs broker.Headers) string {
		var lines []string
		for _, h := range hs {
			if !isSystemHeader(h.Name) {
				lines = append(lines, fmt.Sprintf("%q=%q %v", h.Name, hs.Values(h.Name), h.Value == nil))
			}
		}
		slices.Sort(lines)
		return strings.Join(lines, "\n")
	}
	return sorted(got) == sorted(want)
}

func checkRoundTrip(t *testing.T, s *Source, p *Publisher) {
	t.Helper()
	for name, m := range awkward() {
		if err := p.Publish(within(t, time.Minute), m); err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		d := receive(t, s, 1)[0]
		ack(t, d)
		got := d.Message
		if !bytes.Equal(got.Body, m.Body) || (got.Body == nil) != (m.Body == nil) || !bytes.Equal(got.Key, m.Key) || !sameHeaders(got.Headers, m.Headers) {
			t.Errorf("%s: came as %.300s, want %.300s", name, fmt.Sprintf("%q: %q %q", got.Key, got.Body, got.Headers), fmt.Sprintf("%q: %q %q", m.Key, m.Body, m.Headers))
		}
		if len(m.Key) < 3 && m.Key[0] == 'k' && s.fifo && d.Lane != s.queue.name+"/k" {
			t.Errorf("%s: its lane is %q", name, d.Lane)
		}
		// What came from a queue can be passed on.
		if err := p.Publish(within(t, time.Minute), got); err != nil {
			t.Errorf("%s: pass on: %v", name, err)
			continue
		}
		d = receive(t, s, 1)[0]
		ack(t, d)
		if !bytes.Equal(d.Message.Body, m.Body) || !bytes.Equal(d.Message.Key, m.Key) || !sameHeaders(d.Message.Headers, m.Headers) {
			t.Errorf("%s: passed on, it came as %+v", name, d.Message)
		}
	}
}

// Whatever a message has comes out of a source as it went into a publisher.
func TestPublishedComesBack(t *testing.T) {
	t.Parallel()
	for _, queue := range []string{"orders", "orders.fifo"} {
		p := newPost()
		checkRoundTrip(t, openFake(t, nil, queue, Config{Client: p}), openPost(t, p, queue, PublisherConfig{}))
	}
}

func TestPublishedComesBackFromServer(t *testing.T) {
	t.Parallel()
	for _, fifo := range []bool{false, true} {
		client := newTestClient(t, serverURL(t), nil)
		name, _ := newQueue(t, client, fifo)
		checkRoundTrip(t, openOn(t, client, name, Config{}), openReal(t, name, nil))
	}
}

// A source believes of AttributeRest what a publisher can have written, and never what
// would be SQS's own word.
func TestPutBack(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct{ rest, body, want string }{
		"nothing":         {"", "x", `"" "x" []`},
		"no JSON":         {"{", "x", `"" "x" [{"ackafter-rest" "{"}]`},
		"another kind":    {`{"body":"gzip"}`, "x", `"" "x" [{"ackafter-rest" "{\"body\":\"gzip\"}"}]`},
		"no base64":       {`{"body":"base64"}`, "?", `"" "?" [{"ackafter-rest" "{\"body\":\"base64\"}"}]`},
		"a name of a sum": {`{"headers":[{"name":{"x":1},"value":"v"}]}`, "x", `"" "x" [{"ackafter-rest" "{\"headers\":[{\"name\":{\"x\":1},\"value\":\"v\"}]}"}]`},
		"all":             {`{"body":"base64","key":"k","headers":[{"name":"a","value":{"base64":"AA=="}}],"new":1}`, "eA==", `"k" "x" [{"a" "\x00"}]`},
		"SQS's word":      {`{"headers":[{"name":"AWS.MessageGroupId","value":"forged"},{"name":"a","value":"1"}]}`, "x", `"" "x" [{"a" "1"}]`},
	} {
		m := &broker.Message{Body: []byte(row.body)}
		if row.rest != "" {
			m.Headers = broker.Headers{header(AttributeRest, row.rest)}
		}
		restoreRest(m)
		if got := fmt.Sprintf("%q %q %q", m.Key, m.Body, m.Headers); got != row.want {
			t.Errorf("%s: got %s, want %s", name, got, row.want)
		}
	}
}

func FuzzPutBack(f *testing.F) {
	f.Add(`{"body":"base64","key":"k","headers":[{"name":"a","value":{"base64":"AA=="}}]}`, "eA==")
	f.Add(`{"body":"nil","key":null}`, "-")
	f.Fuzz(func(_ *testing.T, rest, body string) {
		restoreRest(&broker.Message{Body: []byte(body), Headers: broker.Headers{header("a", "b"), header(AttributeRest, rest)}})
	})
}

// What SQS says of a message is not sent with the next one; the trace goes on.
func TestPublishSystemHeaders(t *testing.T) {
	t.Parallel()
	p := newPost()
	m := &broker.Message{Body: []byte("x"), Headers: broker.Headers{
		header(HeaderGroupID, "g"), header(HeaderDeduplicationID, "d"), header(HeaderSequenceNumber, "1"), header(HeaderDeadLetterFrom, "arn"), header(HeaderTrace, "Root=1-2-3"), header(HeaderTrace, "odd"),
	}}
	if err := openPost(t, p, "orders", PublisherConfig{Plain: true}).Publish(t.Context(), m); err != nil {
		t.Fatal(err)
	}
	e := p.calls[0][0]
	if len(e.MessageAttributes) > 0 || e.MessageGroupId != nil || *e.MessageSystemAttributes["AWSTraceHeader"].StringValue != "Root=1-2-3" {
		t.Errorf("sent %+v", e)
	}
}

// FIFO: groups keep their order, also over calls, and a second sending is dropped.
func TestPublishToFIFOServer(t *testing.T) {
	t.Parallel()
	client := newTestClient(t, serverURL(t), nil)
	name, _ := newQueue(t, client, true)
	p := openReal(t, name, nil)
	messages := texts(25, "g")
	for i, m := range messages {
		m.ID = strconv.Itoa(i)
	}
	for range 2 {
		if err := p.Publish(within(t, time.Minute), messages...); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Publish(within(t, time.Minute), &broker.Message{Key: []byte("g"), Body: []byte("end")}); err != nil {
		t.Fatal(err)
	}
	s := openOn(t, client, name, Config{})
	for i := range 26 {
		d := receive(t, s, 1)[0]
		want := fmt.Sprint("m", i)
		if i == 25 {
			want = "end"
		}
		if string(d.Message.Body) != want {
			t.Fatalf("received %s, want %s", d.Message.Body, want)
		}
		ack(t, d)
	}
}

// breaking breaks a connection when a batch was sent, before its answer.
type breaking struct {
	transport *http.Transport
	left      atomic.Int32
}

// RoundTrip implements http.RoundTripper.
func (b *breaking) RoundTrip(r *http.Request) (*http.Response, error) {
	answer, err := b.transport.RoundTrip(r)
	if err == nil && strings.HasSuffix(r.Header.Get("X-Amz-Target"), "SendMessageBatch") && b.left.Add(-1) >= 0 {
		_ = answer.Body.Close()
		return nil, errCut
	}
	return answer, err
}

// The answer to a call is lost: all is sent again, and a FIFO queue has it once.
func TestPublishWithoutAnswer(t *testing.T) {
	t.Parallel()
	client := newTestClient(t, serverURL(t), nil)
	name, _ := newQueue(t, client, true)
	network := &breaking{transport: &http.Transport{}}
	t.Cleanup(network.transport.CloseIdleConnections)
	network.left.Store(2)
	p := openReal(t, name, network)
	if err := p.Publish(within(t, time.Minute), texts(12, "g")...); err != nil {
		t.Fatal(err)
	}
	if network.left.Load() >= 0 {
		t.Error("no answer was lost")
	}
	s := openOn(t, client, name, Config{})
	for i := range 12 {
		d := receive(t, s, 1)[0]
		if want := fmt.Sprint("m", i); string(d.Message.Body) != want {
			t.Fatalf("received %s, want %s", d.Message.Body, want)
		}
		ack(t, d)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if more, err := s.Receive(ctx, 1); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("received %v more, %v", bodies(more), err)
	}
}

// The queue is deleted, while the publisher is open and before.
func TestPublishToDeletedQueue(t *testing.T) {
	t.Parallel()
	client := newTestClient(t, serverURL(t), nil)
	name, url := newQueue(t, client, false)
	p := openReal(t, name, nil)
	if _, err := client.DeleteQueue(within(t, time.Minute), &awssqs.DeleteQueueInput{QueueUrl: &url}); err != nil {
		t.Fatal(err)
	}
	err := p.Publish(within(t, time.Minute), texts(2, "")...)
	mustFail(t, err, ErrNoQueue, 2, 0, 1)
	if err := p.Health(); !errors.Is(err, ErrNoQueue) {
		t.Errorf("health: %v", err)
	}
	if _, err := OpenPublisher(within(t, time.Minute), name, &PublisherConfig{Client: client, Logger: quiet()}); !errors.Is(err, ErrNoQueue) {
		t.Errorf("open: %v, want %v", err, ErrNoQueue)
	}
}

// What the server takes is what the limits say: the largest message, and full calls.
func TestPublishLargest(t *testing.T) { //nolint:paralleltest // Its 0.6 s of ElasticMQ's CPU would delay the heartbeats of other tests.
	client := newTestClient(t, serverURL(t), nil)
	name, _ := newQueue(t, client, false)
	p := openReal(t, name, nil)
	if err := p.Publish(within(t, time.Minute), text(strings.Repeat("x", p.maxBytes)), text(strings.Repeat("y", p.maxBytes/2)), text(strings.Repeat("z", p.maxBytes/2))); err != nil {
		t.Errorf("of %d bytes: %v", p.maxBytes, err)
	}
	if err := p.Publish(within(t, time.Minute), text(strings.Repeat("x", p.maxBytes+1))); !errors.Is(err, ErrTooLarge) {
		t.Errorf("got the error %v, want %v", err, ErrTooLarge)
	}
}
