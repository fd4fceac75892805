package kafka_test

import (
	"cmp"
	"context"
	"errors"
	"net"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/ackafter/ackafter/integration_test/kafkasource"
	"github.com/ackafter/ackafter/kafka"
)

// cuttable is a network that counts its connections and can be cut.
type cuttable struct {
	next func(ctx context.Context, network, address string) (net.Conn, error) // nil: a net.Dialer

	mu    sync.Mutex
	isCut bool
	conns map[*counted]struct{}
}

// counted is a connection of a cuttable.
type counted struct {
	net.Conn
	of *cuttable
}

func (c *counted) Close() error {
	c.of.mu.Lock()
	delete(c.of.conns, c)
	c.of.mu.Unlock()
	return c.Conn.Close()
}

// Write waits for a cut in progress. Otherwise a client that has noticed it could use a connection that is still open.
func (c *counted) Write(p []byte) (int, error) {
	c.of.mu.Lock()
	isCut := c.of.isCut
	c.of.mu.Unlock()
	if isCut {
		return 0, &net.OpError{Op: "write", Net: "tcp", Err: net.ErrClosed}
	}
	return c.Conn.Write(p)
}

var errCut = errors.New("the network is cut")

func (c *cuttable) dial(ctx context.Context, network, address string) (net.Conn, error) {
	dial := c.next
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	conn, err := dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isCut {
		_ = conn.Close()
		return nil, errCut
	}
	if c.conns == nil {
		c.conns = make(map[*counted]struct{})
	}
	own := &counted{conn, c}
	c.conns[own] = struct{}{}
	return own, nil
}

func (c *cuttable) open() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.conns)
}

func (c *cuttable) cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isCut = true
	for conn := range c.conns {
		_ = conn.Conn.Close()
	}
	c.conns = nil
}

func (c *cuttable) restore() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isCut = false
	return nil
}

// networks holds the *cuttable of each source that open has returned.
var networks sync.Map

// open opens a source on a network of its own.
func open(ctx context.Context, kind kafkasource.Kind, brokers []string, group string, topics []string, cfg *kafka.Config, opts ...kgo.Opt) (kafkasource.Source, error) {
	own := *cmp.Or(cfg, &kafka.Config{})
	network := &cuttable{next: own.Dial}
	own.Dial = network.dial
	s, err := kind.Open(ctx, brokers, group, topics, &own, opts...)
	networks.Store(s, network)
	return s, err
}

func networkOf(s kafkasource.Source) *cuttable {
	network, _ := networks.Load(s)
	return network.(*cuttable)
}

// crash has the effect of the end of a source's process: it sends nothing more.
func crash(s kafkasource.Source) { networkOf(s).cut() }
