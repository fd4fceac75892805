package kafka_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// countedConn counts what is read.
type countedConn struct {
	net.Conn
	read *atomic.Int64
}

func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.read.Add(int64(n))
	return n, err
}

// Records travel once: of a fetch that has room for one batch and the larger part of the
// next, that part is not fetched in vain.
func TestRealFetchedOnce(t *testing.T) {
	t.Parallel()
	l := newLab(t, realBrokers(t), 1, nil)
	const batches, records, size = 40, 100, 1000
	cl := l.newClient(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(time.Minute))
	defer cl.Close()
	for range batches {
		for range records {
			cl.Produce(t.Context(), &kgo.Record{Topic: l.topic, Value: make([]byte, size)}, nil)
		}
		if err := cl.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	var read atomic.Int64
	cfg := l.config()
	cfg.FetchBytes = 180 << 10
	cfg.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return countedConn{conn, &read}, err
	}
	s := l.open(cfg)
	ack(l, l.receive(s, batches*records)...)
	l.close(s)
	const sent = batches * records * size
	if n := read.Load(); n < sent || n > sent*12/10 {
		t.Errorf("%d bytes were read for records of %d", n, sent)
	}
}
