package sqs

import (
	"context"

	"github.com/ackafter/ackafter/internal/adapter"
)

// Open returns a Source for a queue, given by its name, URL or ARN. A name refers to the caller's
// account and region. A queue whose name ends in ".fifo" is a FIFO queue, and its message groups are the
// lanes. Standard queues have no lanes.
//
// Open checks that the queue exists and that its attributes can be read. While SQS is unreachable,
// it logs the failures and retries until ctx is canceled. The error then wraps ctx's error and the
// last failure. It returns at once for an invalid argument or Config, and for ErrMalformed,
// ErrNoRegion, ErrNotSQS, ErrNoQueue, ErrForbidden and ErrLogin. ctx applies only to Open. The
// caller must close the source.
func Open(ctx context.Context, queue string, cfg *Config) (*Source, error) {
	a, err := parseQueue(queue)
	if err != nil {
		return nil, errorf("sqs: open", err)
	}
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	client := cfg.Client
	release := func() {}
	if client == nil {
		if client, release, err = newClient(ctx, clientConfig{cfg.Region, cfg.Endpoint, cfg.RequestTimeout, 2*cfg.Pollers + 2*senders}, a); err != nil {
			return nil, errorf("sqs: open", err)
		}
	}
	s := &Source{
		queue: a, name: "sqs:" + a.name, fifo: a.fifo(), cfg: cfg, log: cfg.Logger.With("queue", a.name), client: client, release: release,
		wanted: make(chan struct{}, 1), finalAfter: finalAfter,
	}
	s.life = adapter.NewSourceLifecycle(pkg, s.log)
	s.inflight = newInflight(settler{s}, cfg, s.life.Wake)
	f := finder{queue: a, client: client, who: receiver, log: s.log, timeout: cfg.RequestTimeout, maxBackoff: cfg.MaxBackoff}
	attributes, err := f.find(ctx, redriveAttributes)
	if err != nil {
		release()
		return nil, err
	}
	s.url = f.queue.url
	s.redrive = readRedrive(attributes)
	s.redrive.log(ctx, s.log, cfg.Heartbeat > 0)
	s.polling, s.stopPolling = context.WithCancel(s.life.Running)
	s.receivers.Go(s.poll)
	s.receivers.Go(s.keepLeases)
	if cfg.Heartbeat > 0 {
		s.receivers.Go(s.renewLeases)
	}
	for range max(senders, cfg.Pollers) {
		s.settlers.Go(s.send)
	}
	return s, nil
}
