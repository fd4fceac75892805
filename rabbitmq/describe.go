package rabbitmq

import (
	"context"

	"github.com/ackafter/ackafter/broker"
)

var (
	_ broker.Describer = (*Source)(nil)
	_ broker.Describer = (*Publisher)(nil)
)

// Describe implements broker.Describer. It asks the broker for the queue's ready messages, and adds those that
// the source holds. The lag of a stream is unknown.
func (s *Source) Describe(ctx context.Context) broker.Description {
	d := broker.Description{Endpoints: []string{s.name}, Lag: -1}
	if ready := s.askForReady(); ready != nil {
		select {
		case n, known := <-ready:
			if st := s.Stats(); known {
				d.Lag = int64(n + st.Waiting + st.InFlight)
			}
		case <-ctx.Done():
		}
	}
	return d
}

// askForReady starts a request for the number of ready messages, unless one is in progress. The request has its own
// channel and no deadline, because neither a refusal nor a slow answer may cost the source its deliveries. It ends
// with the connection at the latest.
func (s *Source) askForReady() <-chan int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current == nil || s.offsets != nil || !s.asking.CompareAndSwap(false, true) {
		return nil
	}
	conn, ready := s.current.conn, make(chan int, 1)
	conn.watch.Go(func() {
		defer close(ready)
		defer s.asking.Store(false)
		ch, err := conn.Channel()
		if err != nil {
			return
		}
		q, err := ch.QueueDeclarePassive(s.queue, true, false, false, false, nil)
		if _ = ch.Close(); err == nil {
			ready <- q.Messages
		}
	})
	return ready
}

// Describe implements broker.Describer. It names the exchange and a fixed routing key, and makes no request.
func (p *Publisher) Describe(context.Context) broker.Description {
	name := "rabbitmq-exchange:" + p.exchange
	switch key := p.cfg.RoutingKey; {
	case key != "" && p.exchange == "":
		name = "rabbitmq:" + key
	case key != "":
		name += "/" + key
	}
	return broker.Description{Endpoints: []string{name}, Lag: -1}
}
