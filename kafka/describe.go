package kafka

import (
	"context"

	"github.com/ackafter/ackafter/broker"
)

var (
	_ broker.Describer = (*Source)(nil)
	_ broker.Describer = (*Publisher)(nil)
)

// Describe implements broker.Describer. The lag is the sum of the known partition lags in Stats. It makes no
// request.
func (s *Source) Describe(context.Context) broker.Description {
	st := s.Stats()
	d := broker.Description{Group: s.name, Lag: -1}
	if st.Joined && len(st.Partitions) == 0 {
		d.Lag = 0
	}
	for _, p := range st.Partitions {
		if p.Lag >= 0 {
			d.Lag = max(d.Lag, 0) + p.Lag
		}
	}
	for _, topic := range s.topics {
		d.Endpoints = append(d.Endpoints, "kafka:"+topic)
	}
	return d
}

// Describe implements broker.Describer. It names the topic, and makes no request.
func (p *Publisher) Describe(context.Context) broker.Description {
	return broker.Description{Endpoints: []string{"kafka:" + p.topic}, Lag: -1}
}
