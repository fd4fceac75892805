package kafka

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	kafkago "github.com/segmentio/kafka-go"

	"github.com/ackafter/ackafter/internal/adapter"
	"github.com/ackafter/ackafter/internal/kafka/consume"
	"github.com/ackafter/ackafter/internal/kafka/wire"
	"github.com/ackafter/ackafter/internal/retry"
)

// anyBroker stands for the brokers in kafka-go's configuration, and is never dialed. kafka-go would ask only the first
// configured broker that accepts a connection, even if that one is frozen or has left the cluster.
const anyBroker = "any-broker.invalid:0"

// group keeps the source in its consumer group. It joins, and serves one generation after another
// until the source closes or leaves the group.
type group struct {
	src      *Source
	members  *kafkago.ConsumerGroup
	dialer   *wire.Dialer // its own, so that its connections can be closed separately
	last     *joinCounts
	member   string // of the last generation
	retries  adapter.RetryLog
	reported bool // OnReconnect was called for the current failures
	backoff  retry.Backoff
	flaps    retry.Backoff // between generations that end at once
}

// joinGroup starts a membership.
func (s *Source) joinGroup() (*group, error) {
	g := &group{
		src: s, dialer: wire.NewDialer(s.cfg.wire()), last: &joinCounts{},
		retries: newRetryLog(s.log, "join the group"),
		backoff: retry.Backoff{Most: s.cfg.MaxBackoff},
		flaps:   retry.Backoff{Most: s.cfg.MaxBackoff},
	}
	dial := func(_ context.Context, network, address string) (net.Conn, error) { return g.dial(network, address) }
	members, err := kafkago.NewConsumerGroup(kafkago.ConsumerGroupConfig{
		ID: s.name, Brokers: []string{anyBroker}, Topics: s.topics,
		Dialer:            &kafkago.Dialer{ClientID: s.cfg.ClientID, DialFunc: dial},
		GroupBalancers:    s.assigners(g.last),
		HeartbeatInterval: s.cfg.HeartbeatInterval,
		SessionTimeout:    s.cfg.SessionTimeout,
		RebalanceTimeout:  s.cfg.RebalanceTimeout,
		JoinGroupBackoff:  retry.MinBackoff, // run adds the backoff
		StartOffset:       kafkago.FirstOffset,
		Timeout:           s.cfg.RequestTimeout,
	})
	if err != nil {
		g.dialer.Close()
		return nil, fmt.Errorf("kafka: join group %q: %w", s.name, err)
	}
	g.members = members
	return g, nil
}

// dial opens a connection for kafka-go. DialTimeout and RequestTimeout limit each step.
func (g *group) dial(network, address string) (_ net.Conn, err error) {
	if address == anyBroker {
		if address, err = g.src.coordinator.address(g.src.life.Running); err != nil {
			return nil, err
		}
	}
	nc, err := g.dialer.DialContext(g.src.life.Running, network, address)
	if err != nil {
		return nil, err
	}
	return wire.GroupConn(nc, g.src.topics...), nil
}

// run serves generations until ctx is canceled, which is when the source closes or must leave the group.
func (g *group) run(ctx context.Context) {
	for {
		// After a failure, kafka-go tries again only when Next is called.
		joined, err := g.members.Next(ctx)
		switch {
		case ctx.Err() != nil || errors.Is(err, kafkago.ErrGroupClosed):
			if joined != nil {
				g.member = joined.MemberID
			}
			return
		case err != nil:
			g.handleJoinError(ctx, err)
			continue
		}
		if g.reported {
			g.src.reconnected(ctx, &g.retries, "group")
		}
		g.retries.Succeeded(ctx)
		g.reported = false
		g.backoff.Reset()
		g.member = joined.MemberID
		served := make(chan struct{})
		joined.Start(func(revoked context.Context) {
			defer close(served)
			if revoked.Err() == nil {
				g.serve(ctx, revoked, joined)
			}
		})
		<-served
	}
}

// serve runs one generation. kafka-go joins the group again when it returns.
func (g *group) serve(ctx, revoked context.Context, joined *kafkago.Generation) {
	gen := newGeneration(g.src, joined, assignment(joined))
	gen.joinCounts = g.last.get()
	g.src.enter(gen)
	began := time.Now()
	gen.run(ctx, revoked)
	g.src.leave()
	if gen.over.Err() != nil && time.Since(began) < time.Second {
		g.flaps.Sleep(ctx) // Avoid a hot loop if the coordinator admits the member and then rejects it.
	} else {
		g.flaps.Reset()
	}

	// If the coordinator is gone, wait for a new one. Joining without one would lose the member id, and
	// the group would wait for that id until its session timed out.
	for ctx.Err() == nil {
		err := g.src.coordinator.alive(ctx, gen.id)
		if err == nil {
			gen.commitLate(ctx)
		}
		if err == nil || ctx.Err() != nil {
			return
		}
		g.reportError(ctx, err)
		g.backoff.Sleep(ctx)
	}
}

// handleJoinError reports a failed attempt to join, and waits before the next.
func (g *group) handleJoinError(ctx context.Context, err error) {
	if errors.Is(err, kafkago.InconsistentGroupProtocol) {
		err = fmt.Errorf("the group's members offer neither the range nor the round-robin assignor: "+
			"first release them with range as a second balancer, or use the source of package kafkafranz: %w", err)
	}
	g.reportError(ctx, err)
	if errors.Is(err, kafkago.InvalidSessionTimeout) {
		g.src.life.Fail(fmt.Errorf("kafka: config: SessionTimeout = %v: the broker's group.min.session.timeout.ms and group.max.session.timeout.ms do not allow it: %w", g.src.cfg.SessionTimeout, err))
	}
	if g.member != "" && !errors.Is(err, kafkago.RebalanceInProgress) {
		// kafka-go has forgotten this member id. Remove it from the group, which would otherwise wait for
		// it.
		if g.src.coordinator.leave(ctx, g.member) == nil {
			g.member = ""
		}
	}
	g.backoff.Sleep(ctx)
}

// reportError reports a failure to be in the group. A lasting denial of access fails the source.
func (g *group) reportError(ctx context.Context, err error) {
	n := g.retries.Failed(ctx, err)
	g.src.setGroupError(err)
	if g.retries.Duration() > consume.AccessGrace {
		if denied := g.src.forbidden(ctx, err); denied != nil {
			g.src.life.Fail(denied)
		}
	}
	if errors.Is(err, kafkago.RebalanceInProgress) {
		return // A rebalance is not a connection failure.
	}
	g.reported = true
	adapter.Emit(g.src.cfg.Hooks, OnReconnect.OnReconnect, ReconnectEvent{What: "group", Attempt: n, Err: err})
}

// close leaves the group. If hard ends first, it closes the connections and returns an error, because
// the group may not know that the member has left.
func (g *group) close(hard context.Context) error {
	defer g.dialer.Close()
	left := make(chan struct{})
	go func() {
		_ = g.members.Close() // never returns an error
		close(left)
	}()
	select {
	case <-left:
		return nil
	case <-hard.Done():
	}
	g.dialer.Close()
	<-left
	return fmt.Errorf("leave the group: %w", context.Cause(hard))
}
