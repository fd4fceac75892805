package kafka_test

import (
	"bytes"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/broker"

	"github.com/ackafter/ackafter/kafka"
)

func TestFraming(t *testing.T) {
	t.Parallel()
	c := newFake(t, kfake.SeedTopics(1, "orders"))
	framedKey := []byte("\x00\x00\x00\x00\x0ckey")
	var records []*kgo.Record
	for _, v := range [][]byte{[]byte("\x00\x00\x00\x00\x0c{}"), []byte("{}"), nil, {}, []byte("\x00\x00"), []byte("last")} {
		records = append(records, &kgo.Record{Topic: "orders", Key: framedKey, Value: v})
	}
	produce(t, producer(t, c), records...)
	cfg := quick(t)
	cfg.Framing = kafka.FramingConfluent
	s := openSource(t, c, []string{"orders"}, cfg)
	ds := receive(t, s, len(records))
	if got := bodies(ds); !slices.Equal(got, []string{"{}", "{}", "", "", "\x00\x00", "last"}) {
		t.Errorf("got %q", got)
	}
	if ds[2].Message.Body != nil || ds[3].Message.Body == nil {
		t.Error("null and empty became the same")
	}
	for i, d := range ds {
		if !bytes.Equal(d.Message.Key, framedKey) || d.Lane != ds[0].Lane || d.Message.Position != broker.At(int64(i)) {
			t.Errorf("record %d: key %q in lane %q at %s", i, d.Message.Key, d.Lane, d.Message.Position)
		}
	}
	if id, ok := ds[0].Message.Headers.Get(kafka.HeaderSchemaID); !ok || string(id) != "12" {
		t.Errorf("schema id is %q", id)
	}
	if _, ok := ds[1].Message.Headers.Get(kafka.HeaderSchemaID); ok {
		t.Error("a body without a frame has a schema id")
	}
	ack(t, ds...)
	awaitCommitted(t, c, "orders", 0, int64(len(records)))
}
